package replica

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// A new primary queries its followers, and then fetches and commits the entries that it lacks. If its first Query is
// delayed until after that, the Query's log lacks committed entries. Rescuing them would bring back keys deleted since.
func TestDelayedQueryIsNotMistakenForDiskRollback(t *testing.T) {
	terms := []partition.TermStart{{Term: 5, First: 1}}
	beforeFetch := partition.Position{Last: partition.EntryID{Term: 5, Seq: 40}, Commit: 40, LogStart: 1, Terms: terms}
	own := partition.Position{Last: partition.EntryID{Term: 5, Seq: 50}, Commit: 40, LogStart: 1, Terms: terms}
	n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: own}, start)
	n.SetMap(onePartition(1, 2), start)
	n.Receive(1, 1, &AppendBatch{Appends: []Append{{Term: 10, Prev: own.Last, Commit: 50}}}, start)
	if got := n.replica(0).log.Commit; got != 50 {
		t.Fatalf("the replica knows %d entries as committed, want 50", got)
	}
	n.Receive(1, 1, &Query{Term: 10, Number: 1, Log: beforeFetch}, start)
	n.replica(0).writeDone() // the Query has waited for the commit to be stored
	if slices.ContainsFunc(n.Ready().Jobs, func(j Job) bool { return j.Kind == JobRescue }) {
		t.Error("the entries are written again")
	}
}

// The replica has committed entries that its primary lacks. After a disk rollback it rescues them. After an operator's
// rollback it must not, because clients may have deleted these keys since.
func TestEntriesRolledBackByOperatorAreNotReimported(t *testing.T) {
	terms := []partition.TermStart{{Term: 5, First: 1}}
	ahead := partition.Position{Last: partition.EntryID{Term: 5, Seq: 50}, Commit: 50, LogStart: 1, Terms: terms}
	behind := partition.Position{Last: partition.EntryID{Term: 5, Seq: 40}, Commit: 40, LogStart: 1, Terms: terms}
	for _, rolledBackAt := range []partition.RingVersion{0, 8} {
		m := onePartition(1, 2)
		m.Rows[0].RolledBackAt = rolledBackAt
		m.Peers[1].State = partition.Leaving // otherwise the replica would be readmitted
		n := New(DefaultConfig(2, 1), map[partition.ID]partition.Position{0: ahead}, start)
		n.SetMap(m, start)
		n.Receive(1, 1, &Query{Term: 10, Number: 1, Log: behind}, start)
		rescues := slices.ContainsFunc(n.Ready().Jobs, func(j Job) bool { return j.Kind == JobRescue })
		if rescues != (rolledBackAt == 0) {
			t.Errorf("rolled back at %d: the entries are written again: %v", rolledBackAt, rescues)
		}
	}
}
