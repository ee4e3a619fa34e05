//go:build e2e

// Package cluster_test tests joins, leaves, failovers, crashes and the loss of a quorum with real nodes.
//
// Faults that must hit an exact step, such as a kill during a join, are tested in cmd/internal/simulation.
// tests/chaos combines faults at random.
package cluster_test

import (
	"testing"

	"pipelinedht/tests/harness"
)

var must = harness.Must

func TestMain(m *testing.M) { harness.Main(m) }
