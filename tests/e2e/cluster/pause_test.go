//go:build e2e

package cluster_test

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// Requests wait for a frozen node, and do not fail. One pause is shorter than a lease, and the other about as long.
// A busy machine stretches both, so only simulated time can show that the shorter one changes no roles:
// see TestOutageBelowFailureTimeoutDoesNotChangePartitionMap.
func TestRequestsSucceedWhenNodeFreezesBriefly(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3)
	harness.AwaitSettled(t, nodes)
	w := clients.StartRegisterWorkload(t, nodes)
	for _, pause := range []time.Duration{500 * time.Millisecond, 1200 * time.Millisecond} {
		for _, n := range slices.Repeat(nodes, soak.Size(1, 3)) {
			w.AwaitTraffic()
			must(t, n.Freeze())
			time.Sleep(pause)
			must(t, n.Thaw())
		}
	}
	w.Verify()
}
