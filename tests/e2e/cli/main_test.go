//go:build e2e

// Package cli_test tests the dht command as a process: terminals, pipes, signals, backup and restore.
package cli_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
