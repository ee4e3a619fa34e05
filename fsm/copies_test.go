package fsm

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// newLogAt returns the log of a settled cluster with three replicas, whose peers all have the given feature level.
func newLogAt(t *testing.T, level partition.Level, nodes partition.NodeID) *testLog {
	l := newSettledLog(t, shape{partitions: 8, nodes: nodes})
	l.Map.Level = level
	for i := range l.Map.Peers {
		l.Map.Peers[i].Level = level
	}
	return l
}

func (l *testLog) joinAtClusterLevel(id partition.NodeID) {
	l.t.Helper()
	c := joiner(id)
	c.Level = l.Map.Level
	l.mustPropose(1, c)
	l.mustPropose(id, &ImportDone{})
}

func (l *testLog) markDown(down ...partition.NodeID) {
	l.t.Helper()
	for _, id := range down {
		l.mustPropose(1, &peerState{id, 1, peerDown})
	}
}

// keepOnly removes all other nodes from the in-sync sets, in which the first of nodes must be.
func (l *testLog) keepOnly(nodes ...partition.NodeID) {
	l.t.Helper()
	for i := range l.Map.Rows {
		for _, in := range []ids{l.Map.Rows[i].InSync, sorted(nodes)} { // hand over, then shrink
			row := l.Map.Rows[i]
			l.mustPropose(row.Primary, &changeReplicas{[]partition.Change{{Partition: partition.ID(i), Epoch: row.Epoch, Primary: nodes[0], InSync: in}}})
		}
	}
}

func TestWritesNeedTwoReplicasAsSoonAsThirdNodeJoins(t *testing.T) {
	for level, want := range map[partition.Level]int{partition.CopiesLevel - 1: 1, partition.CopiesLevel: 2} {
		l := newLogAt(t, level, 2)
		l.joinAtClusterLevel(3)
		if got := l.Map.Rows[0].MinInSync; got != want {
			t.Errorf("level %d: the minimum is %d, want %d", level, got, want)
		}
	}
}

func TestWritesNeedTwoReplicasAsSoonAsLevelRisesDuringGrowth(t *testing.T) {
	l := newLogAt(t, partition.CopiesLevel-1, 2)
	l.joinAtClusterLevel(3)
	for _, p := range slices.Clone(l.Map.Peers) {
		l.apply(header{p.ID, 2, 1}, &peerUp{Address: p.Address, Level: partition.CopiesLevel})
	}
	if got := l.Map.Rows[0].MinInSync; l.Map.Level != partition.CopiesLevel || got != 2 {
		t.Errorf("at level %d, the minimum is %d, want 2", l.Map.Level, got)
	}
}

func TestLeaveIsRefusedIfTooFewNodesWouldStayUp(t *testing.T) {
	for name, test := range map[string]struct {
		nodes         partition.NodeID
		replicas      int
		down, leaving ids
		want          Refusal
	}{
		"two nodes":                    {nodes: 2, replicas: 3},
		"three, and one leaves":        {nodes: 3, replicas: 3, leaving: ids{3}},
		"three, and one is down":       {nodes: 3, replicas: 3, down: ids{3}, want: ErrTooFewUp},
		"the same with two replicas":   {nodes: 3, replicas: 2, down: ids{3}, want: ErrTooFewUp},
		"the same with one replica":    {nodes: 3, replicas: 1, down: ids{3}},
		"four, and one is down":        {nodes: 4, replicas: 3, down: ids{4}},
		"four, and two are down":       {nodes: 4, replicas: 3, down: ids{3, 4}, want: ErrTooFewUp},
		"four, one down, one leaves":   {nodes: 4, replicas: 3, down: ids{4}, leaving: ids{3}, want: ErrTooFewUp},
		"five replicas, and two stay":  {nodes: 6, replicas: 5, down: ids{4, 5, 6}, want: ErrTooFewUp},
		"five replicas, and four stay": {nodes: 6, replicas: 5, down: ids{6}},
	} {
		leave := func(level partition.Level, allowsFew bool) Refusal {
			l := newLogAt(t, level, test.nodes)
			l.mustPropose(1, &ChangeSettings{Replicas: test.replicas})
			l.markDown(test.down...)
			for _, id := range test.leaving {
				l.mustPropose(id, &RemovePeer{ID: id})
			}
			return l.propose(2, &RemovePeer{ID: 2, AllowsFewUp: allowsFew})
		}

		if got := leave(partition.CopiesLevel, false); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
		if got := leave(partition.CopiesLevel, true); got != 0 {
			t.Errorf("%s: a scratch node's leave is refused: %v", name, got)
		}
		if got := leave(partition.CopiesLevel-1, false); got != 0 {
			t.Errorf("%s: the previous level refuses the leave, unlike its own release: %v", name, got)
		}
	}
}

// Node 3 fails after node 2 has begun to leave.
func TestOnlyScratchLeaverGivesUpSecondCopy(t *testing.T) {
	for _, allowsFew := range []bool{false, true} {
		l := newLogAt(t, partition.CopiesLevel, 3)
		l.mustPropose(2, &RemovePeer{ID: 2, AllowsFewUp: allowsFew})
		l.markDown(3)
		l.keepOnly(1)
		if l.Map.HasPeer(2) == allowsFew {
			t.Errorf("AllowsFewUp is %t: the leaver is still a peer: %t", allowsFew, l.Map.HasPeer(2))
		}

		l.mustPropose(1, &ForgetPeer{ID: 3})
		if l.Map.HasPeer(2) {
			t.Errorf("AllowsFewUp is %t: the leaver stays, although only one replica is wanted", allowsFew)
		}
	}
}

func TestLeaverThatIsStillMarkedDownKeepsItsReplicas(t *testing.T) {
	l := newLogAt(t, partition.CopiesLevel, 3)
	l.keepOnly(1, 2)
	l.markDown(2)
	l.keepOnly(1)
	l.mustPropose(2, &RemovePeer{ID: 2})
	if row := l.Map.Rows[0]; !slices.Equal(row.Former, ids{2, 3}) {
		t.Errorf("the former replicas are %v, want the leaver's first, because it has the latest writes", row.Former)
	}
}

func TestForgettingNodeKeepsInSyncReplicaOfLeaverThatIsDown(t *testing.T) {
	l := newLogAt(t, partition.CopiesLevel, 3)
	l.mustPropose(2, &RemovePeer{ID: 2})
	l.keepOnly(2, 3)
	l.markDown(2, 3)
	l.mustPropose(1, &ForgetPeer{ID: 3, GiveUp: true})
	if row := l.Map.Rows[0]; !slices.Contains(row.InSync, 2) || row.LostAt() != 0 {
		t.Errorf("got %+v, want the partition to wait for the leaver", row)
	}
}
