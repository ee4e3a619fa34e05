//go:build e2e

// Package sdk_test tests the clients for Go, Python and JavaScript.
package sdk_test

import (
	"fmt"
	"os"
	"testing"

	"pipelinedht/tests/harness"
)

const moduleRoot = "../../.."

var must = harness.Must

// scratch is a temporary directory shared by all tests. It holds the Go driver and the downloaded dht.py and dht.mjs.
var scratch string

func TestMain(m *testing.M) { harness.Main(withScratch{m}) }

type withScratch struct{ *testing.M }

func (m withScratch) Run() int {
	var err error
	scratch, err = os.MkdirTemp("", "dht-sdk-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	defer os.RemoveAll(scratch)
	return m.M.Run()
}
