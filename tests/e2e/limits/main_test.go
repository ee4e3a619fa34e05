//go:build e2e

// Package limits_test tests nodes and commands that run out of memory, disk space, file descriptors or CPU.
package limits_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
