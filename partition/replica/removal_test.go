package replica

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// Raft may still commit the proposal, which would put a deleted replica into the in-sync set.
func TestReplicaIsKeptWhileProposalToMarkItInSyncIsPending(t *testing.T) {
	n := newServingPrimary(onePartition(1, 2))
	for _, out := range n.Messages() {
		if q, ok := out.Message.(*Query); ok {
			n.Receive(2, 1, &Report{Term: 10, Number: q.Number}, start)
		}
	}
	n.Receive(2, 1, &LeaseGrant{Version: 10, Sent: start, MinVersion: 9, Time: 1}, start)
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

func TestRecreatedReplicaReportsPositionOnlyAfterDeletionIsDurable(t *testing.T) {
	had := partition.Position{Last: partition.EntryID{Term: 5, Seq: 50}, LogStart: 1, Terms: []partition.TermStart{{Term: 5, First: 1}}}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: had}, start)
	without := onePartition(1, 2)
	without.Rows[0].Target = without.Rows[0].Target[:1]
	n.SetMap(without, start)
	n.Receive(1, 1, &Drop{Term: 10, Since: 10, Log: had}, start)
	deletion := n.Writes(0)
	if len(deletion) != 1 || !deletion[0].Drop {
		t.Fatalf("writes: %+v, want a Drop", deletion)
	}
	again := onePartition(1, 2)
	again.Version = 11
	n.SetMap(again, start)
	if messages := n.Messages(); len(messages) > 0 {
		t.Errorf("before the deletion is stored: %+v", messages)
	}
	n.Stored(deletion, start)
	messages := n.Messages()
	if len(messages) != 1 {
		t.Fatalf("after it: %d messages, want the position", len(messages))
	}
	if p, ok := messages[0].Message.(*Report); !ok || p.Last != (partition.EntryID{}) {
		t.Errorf("after it: %+v, want the position of an empty replica", messages[0].Message)
	}
}

// The map takes a replica away and gives it back within one term, while the primary's Drop is on its way.
func TestReplicaIgnoresOutdatedRequestToDeleteIt(t *testing.T) {
	had := partition.Position{Last: partition.EntryID{Term: 5, Seq: 50}, LogStart: 1, Terms: []partition.TermStart{{Term: 5, First: 1}}}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: had}, start)
	n.SetMap(inSync(1, 2), start)
	place := func(on ...partition.NodeID) {
		n.SetMap(nextMap(n, func(row *partition.Row) { row.InSync, row.Target = on, on }), start)
	}
	deletes := func(since partition.RingVersion) bool {
		n.Receive(1, 1, &Drop{Term: 10, Since: since, Log: had}, start)
		return slices.ContainsFunc(n.Writes(0), func(w Write) bool { return w.Drop })
	}

	place(1)
	first := n.m.Version
	place(1, 2)
	if deletes(first) {
		t.Fatal("a replica that is in sync again has deleted itself")
	}

	place(1)
	if deletes(first) {
		t.Fatal("the Drop for an earlier detachment has deleted the replica")
	}
	if !deletes(n.m.Version) {
		t.Error("the Drop for the present detachment has deleted nothing")
	}
}

func TestReplicaIsNotDeletedWhileMapListsItAsFormerlyInSync(t *testing.T) {
	for _, former := range [][]partition.NodeID{nil, {3}} {
		m := inSync(1, 2, 3)
		m.Rows[0].InSync, m.Rows[0].Target, m.Rows[0].Former = []partition.NodeID{1}, []partition.NodeID{1, 2}, former
		n := New(DefaultConfig(3, 1), map[partition.ID]partition.Position{0: {LogStart: 1}}, start)
		n.SetMap(m, start)
		n.Tick(start.Add(tick))
		requested := slices.ContainsFunc(n.Messages(), func(out Outbound) bool { _, ok := out.Message.(*Detached); return ok })
		if requested != (former == nil) {
			t.Errorf("former replicas %v: node 3 asks whether it may delete its replica: %v", former, requested)
		}
	}
}
