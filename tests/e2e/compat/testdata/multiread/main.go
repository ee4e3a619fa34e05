// This program runs multiread.Check against the node at the address in its argument.
package main

import (
	"context"
	"log"
	"os"

	"pipelinedht/tests/e2e/compat/multiread"
)

func main() {
	if err := multiread.Check(context.Background(), os.Args[1], os.Args[1], 32<<20); err != nil {
		log.Fatal(err)
	}
}
