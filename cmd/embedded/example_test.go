package embedded_test

import (
	"context"
	"fmt"
	"log"

	"pipelinedht/cmd/embedded"
	"pipelinedht/httpapi/client"
)

func Example() {
	ctx := context.Background()
	node, err := embedded.Start(ctx, embedded.Config{})
	if err != nil {
		log.Fatal(err)
	}
	defer node.Close()

	c := client.New(node.Addr())
	defer c.Close()
	if _, err := c.Put(ctx, "users/7", []byte("Ada"), client.PutOptions{}); err != nil {
		log.Fatal(err)
	}
	value, err := c.Get(ctx, "users/7")
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(string(value.Bytes))
	// Output: Ada
}
