//go:build e2e

package cluster_test

import (
	"testing"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestRejoinAfterEmptyRestartIsLinearizable keeps clients on every port, so a restarted node gets requests from
// the moment its port opens.
func TestRejoinAfterEmptyRestartIsLinearizable(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 3, "--partitions", "64")
	verifyHistory := clients.StartPinned(t, nodes)
	for i := range soak.Size(2, 9) {
		n := nodes[i%len(nodes)]
		harness.AwaitAllVoters(t, nodes)
		n.Kill()
		n.SetArgs()
		n.Restart()
		if i%2 == 0 { // earlier releases needed this join, and scripts may still send it
			must(t, n.Join(harness.Without(nodes, n)[0].Contact()))
		}
	}
	harness.AwaitAllVoters(t, nodes)
	harness.CheckPeers(t, nodes...)
	verifyHistory()
}
