//go:build e2e

package cluster_test

import (
	"os"
	"testing"

	"pipelinedht/tests/harness"
)

// TestDiskRollbackLosesNoAcknowledgedWrite snapshots one node's data directory, writes more, kills all nodes and
// restores the snapshot. That node then starts with only one peer. Some of the later writes survive only on the third
// node, which starts last. They must be readable once it is back.
func TestDiskRollbackLosesNoAcknowledgedWrite(t *testing.T) {
	t.Parallel()
	nodes := harness.DurableCluster(t, 3, "--replicas", "2", "--partitions", "32")
	before := harness.NumberedPairs("key", 300)
	harness.Load(t, before, nodes...)
	harness.AwaitSettled(t, nodes)

	old, last := nodes[0], nodes[2]
	snapshot := harness.Dir(t, "snapshot") + "/data"
	must(t, old.Freeze())
	must(t, os.CopyFS(snapshot, os.DirFS(old.DataDir)))
	must(t, old.Thaw())
	old.Kill()
	old.Restart() // the snapshot does not know of this start
	harness.AwaitSettled(t, nodes)

	pairs := before.Union(harness.NumberedPairs("new", 600))
	for _, key := range before.Keys()[:100] {
		pairs[key] = "changed " + key
	}
	gone := before.Keys()[100:150]
	harness.Load(t, pairs, nodes...)
	for _, key := range gone {
		must(t, nodes[1].Delete(key))
		delete(pairs, key)
	}
	for _, n := range nodes {
		n.Kill()
	}
	must(t, os.RemoveAll(old.DataDir))
	must(t, os.CopyFS(old.DataDir, os.DirFS(snapshot)))

	old.Launch(old.Port)
	nodes[1].Launch(nodes[1].Port)
	old.AwaitReady()
	nodes[1].AwaitReady()
	ring, err := old.Ring()
	must(t, err)
	later := make(harness.Pairs) // once every partition accepts writes, the third node is out of all in-sync sets
	for _, key := range harness.KeyOfEachPartition(ring.Settings.Partitions) {
		later[key], pairs[key] = "later", "later"
	}
	harness.Load(t, later, old, nodes[1])
	last.Restart()
	harness.AwaitSettled(t, nodes)
	harness.Verify(t, pairs, nodes...)
	harness.VerifyMissing(t, gone, nodes...)
	last.AwaitLog("went back")
}
