package fsm

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

func TestDownPeersAreReplacedAtOnceBelowMinInSync(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2, 3, 4, 5)
	l.syncTargets()
	row := l.Map.Rows[0]
	followers := slices.DeleteFunc(slices.Clone(row.InSync), func(id partition.NodeID) bool { return id == row.Primary })
	for i, want := range []partition.PeerState{partition.Down, partition.Replaced} {
		l.mustPropose(row.Primary, &peerState{followers[i], 1, peerDown})
		for _, id := range followers[:i+1] {
			if got := l.peerState(id); got != want {
				t.Errorf("%d of three replicas down, and peer %d is %v, want %v", i+1, id, got, want)
			}
		}
	}
	for i, row := range l.Map.Rows {
		if slices.Contains(row.Target, followers[0]) || slices.Contains(row.Target, followers[1]) {
			t.Errorf("partition %d is planned on %v", i, row.Target)
		}
	}
}

func TestDownPeerIsReplacedImmediatelyWhenOneLiveReplicaRemains(t *testing.T) {
	l := newTestLog(t, 1)
	l.join(2, 3, 4)
	l.syncTargets()
	row := l.Map.Rows[0]
	var away, other partition.NodeID
	for _, id := range row.InSync {
		if id != row.Primary {
			away, other = other, id
		}
	}
	l.mustPropose(row.Primary, &peerState{away, 1, peerDown})
	if got := l.peerState(away); got != partition.Down {
		t.Fatalf("the down peer is %v", got)
	}
	// The other live follower is dropped as slow, which leaves one live replica of three.
	l.mustPropose(row.Primary, &changeReplicas{[]partition.Change{
		{Partition: 0, Epoch: row.Epoch, Primary: row.Primary, InSync: sorted([]partition.NodeID{row.Primary, away})},
	}})
	if got := l.peerState(away); got != partition.Replaced {
		t.Fatalf("the down peer is %v; row %+v, live peer %d", got, l.Map.Rows[0], other)
	}
}

func TestFeatureLevelWaitsForLastOldPeer(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2, 3)
	level := func(want partition.Level, when string) {
		t.Helper()
		if l.Map.Level != want {
			t.Errorf("%s: level %d is in use, want %d", when, l.Map.Level, want)
		}
	}
	up := func(id partition.NodeID, start partition.Incarnation, level partition.Level) Refusal {
		return l.apply(header{id, start, 1}, &peerUp{Address: "h:1", Level: level})
	}
	up(1, 2, 3)
	l.mustPropose(1, &peerState{3, 1, peerDown})
	up(2, 2, 2)
	level(0, "one has yet to come back")
	l.mustPropose(1, &RemovePeer{ID: 3})
	level(2, "it is gone")
	if got := up(2, 3, 1); got != ErrOldRelease {
		t.Errorf("the old release comes back: %v, want ErrOldRelease", got)
	}
	if got := l.propose(1, joiner(4)); got != ErrOldRelease {
		t.Errorf("the old release joins: %v, want ErrOldRelease", got)
	}
	up(2, 4, 3)
	level(3, "all have the newest release")
}

// upgrade restarts a peer with a release of that feature level.
func (l *testLog) upgrade(id partition.NodeID, level partition.Level) {
	l.t.Helper()
	p, _ := l.Map.Peer(id)
	l.number[id] = 1
	refusal := l.apply(header{id, p.Incarnation + 1, 1}, &peerUp{Address: p.Address, Level: level})
	if refusal != 0 {
		l.t.Fatalf("upgrade node %d: %v", id, refusal)
	}
}

// Nodes of the earlier release apply the same log, so the rule changes only with the command that raises the level.
func TestMinInSyncFallsToHalfOfReplicasAfterUpgrade(t *testing.T) {
	const nodes = partition.MaxReplicas
	for _, c := range []struct{ replicas, before, after int }{
		{1, 1, 1}, {2, 1, 1}, {3, 2, 2}, {4, 3, 2}, {5, 4, 3}, {6, 5, 3}, {7, 6, 4},
	} {
		l := newSettledLog(t, shape{partitions: 7, nodes: nodes})
		l.mustPropose(1, &ChangeSettings{Replicas: c.replicas})
		l.settle()
		for id := partition.NodeID(1); id <= nodes; id++ {
			l.checkRows(c.replicas, c.before)
			l.upgrade(id, partition.HalfInSyncLevel)
		}
		l.checkRows(c.replicas, c.after)

		l.mustPropose(1, &ChangeSettings{Replicas: 1})
		l.settle()
		l.mustPropose(1, &ChangeSettings{Replicas: c.replicas})
		l.settle()
		l.checkRows(c.replicas, c.after)
	}
}
