package replica

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// Raft may still commit the proposal. Then a replica would be in sync that has been deleted.
func TestAReplicaIsNotDeletedWhileAProposalNamesIt(t *testing.T) {
	n := served(onePartition(1, 2))
	for _, out := range n.Messages() {
		if q, ok := out.Message.(*Query); ok {
			n.Receive(2, 1, &Report{Term: 10, Number: q.Number}, start)
		}
	}
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9}, start)
	n.Tick(start)
	if changes := n.Ready().Changes; len(changes) != 1 || !slices.Contains(changes[0].InSync, 2) {
		t.Fatalf("proposed %+v, want node 2 in sync", changes)
	}
	n.SetMap(nextMap(n, func(row *partition.Row) { row.Epoch, row.Target = 10, row.Target[:1] }), start)
	mayDelete := func() bool {
		n.Receive(2, 1, &Detached{Term: 10, Since: 11}, start)
		return hasMessage[*Drop](n.Messages())
	}
	if mayDelete() {
		t.Error("node 2 may delete its replica while the outcome of the proposal is unknown")
	}
	n.Resolved(start)
	if !mayDelete() {
		t.Error("node 2 must keep its replica after the proposal has failed")
	}
}
