//go:build e2e

// Package cluster_test tests joins, leaves, failovers, crashes and the loss of a quorum with real nodes.
//
// A test belongs here only if it needs real signals, files or sockets, or checks what a command or route reports. All
// other scenarios are in cmd/internal/simulation, and tests/chaos combines faults at random.
package cluster_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
