package tests

import (
	"testing"

	"pipelinedht/tests/harness"
)

func TestLeaverKeepsItsKeysAndClusterKeepsAll(t *testing.T) {
	t.Parallel()
	nodes := harness.Cluster(t, 4)
	pairs := harness.Numbered("key", 500)
	harness.Load(t, pairs, nodes...)
	// The first node is likely to lead Raft, the last one is not: both must be able to leave.
	for i, leaver := range []*harness.Node{nodes[3], nodes[0], nodes[1]} {
		listed, err := leaver.Keys()
		must(t, err)
		if len(listed) == 0 || len(listed) == len(pairs) {
			t.Fatalf("%s lists %d of %d keys before it leaves", leaver.Name, len(listed), len(pairs))
		}
		_, err = leaver.Do([]string{"GET", "POST"}[i%2], "/dht/leave", nil)
		must(t, err)
		nodes = harness.Without(nodes, leaver)
		harness.CheckPeers(t, nodes...)
		harness.Verify(t, pairs, nodes...)
		checkCluster(t, pairs.Only(listed), leaver)
	}
}
