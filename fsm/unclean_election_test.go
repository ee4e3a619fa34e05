package fsm

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// failedInTurn returns a cluster whose only partition has lost node 2, then node 3, and then its primary 1. Node 4
// is up and has nothing.
func failedInTurn(t *testing.T, level partition.Level) *testLog {
	l := newTestLog(t, 1)
	l.join(2, 3)
	l.syncTargets()
	l.join(4)
	l.mustPropose(4, &ImportDone{})
	l.Map.Level, l.Map.Rows[0].Target = level, []partition.NodeID{1, 2, 3}
	for _, set := range [][]partition.NodeID{{1, 3}, {1}} {
		l.mustPropose(1, &changeReplicas{[]partition.Change{{Epoch: l.Map.Rows[0].Epoch, Primary: 1, InSync: set}}})
	}
	l.mustPropose(4, &peerState{1, 1, peerDown})
	return l
}

// respondToElection has the primary of partition 0 accept or decline its unclean election.
func (l *testLog) respondToElection(declines bool) {
	l.t.Helper()
	row := l.Map.Rows[0]
	l.mustPropose(row.Primary, &changeReplicas{[]partition.Change{
		{Epoch: row.Epoch, Primary: row.Primary, InSync: row.InSync, NewTerm: true, Decline: declines},
	}})
}

func TestUncleanElectionTriesLatestFormerReplicaFirst(t *testing.T) {
	l := failedInTurn(t, partition.SpreadLevel)
	row := &l.Map.Rows[0]
	l.mustPropose(4, &ForgetPeer{ID: 1, GiveUp: true})
	for _, want := range []partition.NodeID{3, 2} {
		if !row.Unclean || row.Primary != want || row.ResetAt != 0 || row.RolledBackAt != l.Map.Version {
			t.Fatalf("got %+v, want node %d elected", *row, want)
		}
		l.respondToElection(want == 3)
	}
	if row.Unclean || row.Primary != 2 || row.ResetAt != 0 {
		t.Fatalf("got %+v, want node 2 as primary with its data", *row)
	}
	l.respondToElection(true) // declining after accepting must not discard data
	if row.Unclean || row.Primary != 2 || row.ResetAt != 0 {
		t.Errorf("after a late refusal: got %+v, want node 2 as primary with its data", *row)
	}
}

func TestPartitionRestartsEmptyWhenAllFormerReplicasDecline(t *testing.T) {
	l := failedInTurn(t, partition.SpreadLevel)
	row := &l.Map.Rows[0]
	l.mustPropose(4, &ForgetPeer{ID: 1, GiveUp: true})
	for tried := 0; row.Unclean && tried < len(l.Map.Peers); tried++ {
		l.respondToElection(true)
	}
	if row.Unclean || row.ResetAt != l.Map.Version {
		t.Errorf("got %+v, want it reset at ring version %d", *row, l.Map.Version)
	}
}

func TestFormerReplicasAreClearedWhenInSyncSetIsComplete(t *testing.T) {
	l := failedInTurn(t, partition.SpreadLevel)
	if got := l.Map.Rows[0].Former; !slices.Equal(got, []partition.NodeID{3, 2}) {
		t.Fatalf("the former replicas are %v, want 3 and 2", got)
	}
	l.mustPropose(1, &changeReplicas{[]partition.Change{{Epoch: l.Map.Rows[0].Epoch, Primary: 1, InSync: []partition.NodeID{1, 2, 4}}}})
	if got := l.Map.Rows[0].Former; got != nil {
		t.Errorf("the former replicas are %v, want none", got)
	}
}

// Nodes of the previous release apply the same log, and must get the same map.
func TestFormerReplicasAreNotRecordedBeforeUpgrade(t *testing.T) {
	l := failedInTurn(t, partition.SpreadLevel-1)
	l.mustPropose(4, &ForgetPeer{ID: 1, GiveUp: true})
	if row := l.Map.Rows[0]; row.Unclean || row.Former != nil || row.GivenUp != 0 || row.ResetAt != l.Map.Version {
		t.Errorf("got %+v, want it reset", row)
	}
}
