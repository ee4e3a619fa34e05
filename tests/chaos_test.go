package tests_test

import (
	"fmt"
	"testing"
	"time"

	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// TestKillsUnderWritesLoseNothing kills Raft's leader, another node, and then all nodes while clients write. Requests
// may fail, but no acknowledged write is lost, and the history is linearizable. tests/chaos has all other faults.
func TestKillsUnderWritesLoseNothing(t *testing.T) {
	t.Parallel()
	const partitions = 16
	nodes := harness.DurableCluster(t, 3, "--partitions", fmt.Sprint(partitions))
	harness.AwaitAllVoters(t, nodes)
	var leader *harness.Node
	harness.Await(t, time.Minute, "Raft has a leader", func() (err error) {
		leader, err = harness.Leader(nodes)
		return err
	})
	verifyHistory := clients.StartPinned(t, nodes)
	acknowledged := make(harness.Pairs)
	for round, victims := range [][]*harness.Node{{leader}, harness.Without(nodes, leader)[:1], nodes} {
		writers := clients.StartWriters(nodes, round)
		t.Cleanup(writers.Stop)
		writers.AwaitAcknowledged(t, 200)
		for _, n := range victims {
			n.Kill()
		}
		writers.Stop()

		// Every partition must fail over, and the victim has something to catch up on in each.
		for _, survivor := range harness.Without(nodes, victims...) {
			value := fmt.Sprintf("round %d through %s", round, survivor.Name)
			for _, key := range harness.KeyOfEachPartition(partitions) {
				harness.Await(t, time.Minute, "the survivors take writes", func() error { return survivor.Put(key, value) })
				acknowledged[key] = value
			}
		}

		for _, n := range victims {
			n.Launch(n.Port)
		}
		for _, n := range victims {
			harness.AwaitReadyz(t, n)
		}
		harness.AwaitSettled(t, nodes)
		acknowledged = acknowledged.Union(writers.Verify(t, nodes))
		harness.VerifyValues(t, acknowledged, nodes...)
	}
	verifyHistory()
}
