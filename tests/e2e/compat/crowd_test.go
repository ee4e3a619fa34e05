//go:build e2e

package compat_test

import (
	"fmt"
	"testing"

	"pipelinedht/tests/clients/crowd"
	"pipelinedht/tests/harness"
)

// Older nodes do not support multiplexing, so the client must fall back to separate HTTP requests.
func TestConcurrentCallsOnOneClientWorkWithEachRelease(t *testing.T) {
	for _, level := range sampledLevels(t) {
		t.Run(fmt.Sprint("level ", level), func(t *testing.T) {
			n := harness.StartSpec(t, harness.Spec{Name: "peer1", Program: buildRelease(t, level), Args: []string{"--partitions", "4"}})
			callers := crowd.Crowd{NoCounters: level == 1}
			must(t, callers.Check(t.Context(), 1, 3, n.Address()))
		})
	}
}
