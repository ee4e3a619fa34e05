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
	for i := range harness.Releases(t) {
		t.Run(fmt.Sprint("level ", i+1), func(t *testing.T) {
			n := harness.StartSpec(t, harness.Spec{Name: "peer1", Program: buildRelease(t, i+1), Args: []string{"--partitions", "4"}})
			callers := crowd.Crowd{NoCounters: i == 0}
			must(t, callers.Check(t.Context(), 1, 3, n.Address()))
		})
	}
}
