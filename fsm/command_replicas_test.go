package fsm

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// newThreeReplicaLog returns a log in which partition 0 has primary 1 and the in-sync set {1 2 3}. Peer 4 has no
// replica. Peer 5 is leaving, and has a replica of partition 1.
func newThreeReplicaLog(t *testing.T) *testLog {
	l := newTestLog(t, 2)
	l.join(2, 3, 4, 5)
	for i, in := range []ids{{1, 2, 3}, {1, 5}} {
		l.mustPropose(1, &changeReplicas{[]partition.Change{{Partition: partition.ID(i), Epoch: 1, Primary: 1, InSync: in}}})
	}
	l.mustPropose(1, &RemovePeer{ID: 5})
	return l
}

func TestChangeReplicasIsValidated(t *testing.T) {
	cases := []struct {
		name     string
		proposer partition.NodeID
		c        partition.Change
		ok       bool
	}{
		{"the primary shrinks", 1, partition.Change{Primary: 1, InSync: ids{1, 3}}, true},
		{"the primary grows", 1, partition.Change{Primary: 1, InSync: ids{1, 2, 3, 4}}, true},
		{"the primary swaps", 1, partition.Change{Primary: 1, InSync: ids{1, 4}}, true},
		{"the primary hands over and stays", 1, partition.Change{Primary: 2, InSync: ids{1, 2, 3}}, true},
		{"the primary hands over and shrinks", 1, partition.Change{Primary: 2, InSync: ids{1, 2}}, true},
		{"the primary hands over and grows", 1, partition.Change{Primary: 2, InSync: ids{1, 2, 3, 4}}, true},
		{"the primary begins a new term", 1, partition.Change{Primary: 1, InSync: ids{1, 2, 3}, NewTerm: true}, true},
		{"a follower takes over", 2, partition.Change{Primary: 2, InSync: ids{2, 3}}, true},
		{"a follower takes over alone", 3, partition.Change{Primary: 3, InSync: ids{3}}, true},

		{"nothing in sync", 1, partition.Change{Primary: 1}, false},
		{"out of order", 1, partition.Change{Primary: 1, InSync: ids{2, 1}}, false},
		{"one twice", 1, partition.Change{Primary: 1, InSync: ids{1, 1, 2}}, false},
		{"a primary that is not in the set", 1, partition.Change{Primary: 1, InSync: ids{2, 3}}, false},
		{"somebody who is no peer", 1, partition.Change{Primary: 1, InSync: ids{1, 9}}, false},
		{"a peer that leaves, added", 1, partition.Change{Primary: 1, InSync: ids{1, 5}}, false},
		{"the primary hands over and goes", 1, partition.Change{Primary: 2, InSync: ids{2, 3}}, false},
		{"handing over to one that was not in sync", 1, partition.Change{Primary: 4, InSync: ids{1, 4}}, false},
		{"a follower that keeps the primary", 2, partition.Change{Primary: 2, InSync: ids{1, 2, 3}}, false},
		{"a follower that grows", 2, partition.Change{Primary: 2, InSync: ids{2, 3, 4}}, false},
		{"a follower that names another", 2, partition.Change{Primary: 3, InSync: ids{2, 3}}, false},
		{"a follower that drops another, not itself", 2, partition.Change{Primary: 1, InSync: ids{1, 2}}, false},
		{"a peer without a replica", 4, partition.Change{Primary: 4, InSync: ids{4}}, false},
		{"a peer without a replica, for one that has", 4, partition.Change{Primary: 2, InSync: ids{2, 3}}, false},
		{"an old epoch", 1, partition.Change{Epoch: 1, Primary: 1, InSync: ids{1, 3}}, false},
		{"a partition beyond the last", 1, partition.Change{Partition: 2, Primary: 1, InSync: ids{1, 3}}, false},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := newThreeReplicaLog(t)
			before := l.cloneMap()
			if c.c.Epoch == 0 {
				c.c.Epoch = before.Rows[0].Epoch
			}

			l.mustPropose(c.proposer, &changeReplicas{[]partition.Change{c.c}})
			if !c.ok {
				if l.Map.Version != before.Version {
					t.Fatalf("was executed: %+v", l.Map.Rows[0])
				}
				return
			}

			prev, row, v := before.Rows[0], l.Map.Rows[0], l.Map.Version
			wantTerm := prev.Term
			if c.c.NewTerm || c.c.Primary != prev.Primary {
				wantTerm = partition.Term(v)
			}
			if row.Primary != c.c.Primary || !slices.Equal(row.InSync, c.c.InSync) ||
				row.Epoch != partition.Epoch(v) || row.Term != wantTerm || v != before.Version+1 {
				t.Fatalf("got %+v at version %d", row, v)
			}
		})
	}
}

func TestRejectedReplicaChangeDoesNotAffectOthersInSameCommand(t *testing.T) {
	l := newTestLog(t, 4)
	l.join(2)
	both := ids{1, 2}
	l.mustPropose(1, &changeReplicas{[]partition.Change{
		{Partition: 0, Epoch: 1, Primary: 1, InSync: both},
		{Partition: 1, Epoch: 7, Primary: 1, InSync: both},
		{Partition: 2, Epoch: 1, Primary: 1, InSync: both},
		{Partition: 2, Epoch: 1, Primary: 1, InSync: ids{1}}, // the previous change has raised the epoch
		{Partition: 3, Epoch: 1, Primary: 1, InSync: ids{1}}, // a no-op
	}})
	want := []partition.Epoch{3, 1, 3, 1}
	for i, row := range l.Map.Rows {
		if row.Epoch != want[i] {
			t.Errorf("partition %d: epoch %d, want %d", i, row.Epoch, want[i])
		}
	}
	before := l.cloneMap()
	l.mustPropose(1, &changeReplicas{[]partition.Change{{Partition: 3, Epoch: 1, Primary: 1, InSync: ids{1}}}})
	if l.Map.Version != before.Version {
		t.Error("a no-op change produced a new map")
	}
}

func TestMinInSyncRisesWhenInSyncSetIsComplete(t *testing.T) {
	l := newTestLog(t, 1)
	l.join(2, 3)
	set := func(in ...partition.NodeID) int {
		l.mustPropose(1, &changeReplicas{[]partition.Change{{Epoch: l.Map.Rows[0].Epoch, Primary: 1, InSync: in}}})
		return l.Map.Rows[0].MinInSync
	}
	steps := []struct {
		in   ids
		want int
	}{{ids{1, 2}, 1}, {ids{1, 2, 3}, 2}, {ids{1, 2}, 2}, {ids{1}, 2}, {ids{1, 2, 3}, 2}}
	for _, s := range steps {
		if got := set(s.in...); got != s.want {
			t.Fatalf("in sync %v: minimum %d, want %d", s.in, got, s.want)
		}
	}
	l.mustPropose(1, &RemovePeer{ID: 3})
	if got := l.Map.Rows[0].MinInSync; got != 1 {
		t.Fatalf("with two peers wanted the minimum is %d", got)
	}
	l.join(4)
	if got := l.Map.Rows[0].MinInSync; got != 1 {
		t.Fatalf("a peer joined and the minimum is %d", got)
	}
}

func TestCommandWithTooManyReplicaChangesIsRejected(t *testing.T) {
	l := newTestLog(t, 1)
	if got := l.propose(1, &changeReplicas{make([]partition.Change, maxChanges+1)}); got != ErrInvalid {
		t.Fatalf("got %v", got)
	}
}
