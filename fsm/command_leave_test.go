package fsm

import (
	"bytes"
	"slices"
	"testing"

	"pipelinedht/partition"
)

func TestRemovePeer(t *testing.T) {
	cases := []struct {
		name  string
		setup func(*testLog)
		id    partition.NodeID
		want  Refusal
	}{
		{"that is unknown", func(l *testLog) { l.join(2) }, 7, ErrUnknownPeer},
		{"that is the only one", func(*testLog) {}, 1, ErrLastPeer},
		{"when all others are down", func(l *testLog) { l.join(2); l.mustPropose(1, &peerState{2, 1, peerDown}) }, 1, ErrLastPeer},
		{"when all others leave", func(l *testLog) { l.join(2); l.syncTargets(); l.mustPropose(1, &RemovePeer{ID: 2}) }, 1, ErrLastPeer},
		{"that is down with the last replicas", func(l *testLog) { l.join(2, 3); l.mustPropose(2, &peerState{1, 1, peerDown}) }, 1, ErrLastReplica},
		{"that is down, with replicas elsewhere", func(l *testLog) { l.join(2, 3); l.syncTargets(); l.mustPropose(2, &peerState{3, 1, peerDown}) }, 3, 0},
		{"that is live with the last replicas", func(l *testLog) { l.join(2) }, 1, 0},
		{"twice", func(l *testLog) { l.join(2); l.syncTargets(); l.mustPropose(1, &RemovePeer{ID: 2}) }, 2, 0},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := newTestLog(t, 8)
			c.setup(l)
			before := l.cloneMap()
			proposer := l.Map.Peers[len(l.Map.Peers)-1].ID

			if got := l.propose(proposer, &RemovePeer{ID: c.id}); got != c.want {
				t.Fatalf("got %v, want %v", got, c.want)
			}
			if c.want != 0 {
				if l.Map.Version != before.Version {
					t.Fatal("the map was changed")
				}
				return
			}

			if got := l.peerState(c.id); got != partition.Leaving {
				t.Fatalf("the peer is %v", got)
			}
		})
	}
}

func TestLeavingPeerIsDroppedWithItsLastReplica(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2, 3)
	l.syncTargets()
	for i, row := range l.Map.Rows {
		if row.MinInSync != 2 {
			t.Fatalf("partition %d, filled, has minimum %d", i, row.MinInSync)
		}
	}

	l.mustPropose(1, &RemovePeer{ID: 3})
	if l.Map.WantedReplicas() != 2 || l.Map.Rows[0].MinInSync != 1 {
		t.Fatalf("wanted %d, minimum %d", l.Map.WantedReplicas(), l.Map.Rows[0].MinInSync)
	}

	for i := range l.Map.Rows {
		if _, ok := l.Map.Peer(3); !ok {
			t.Fatalf("dropped with %d replicas left", len(l.Map.Rows)-i)
		}

		set := func(primary partition.NodeID, in ids) {
			row := l.Map.Rows[i]
			l.mustPropose(row.Primary, &changeReplicas{[]partition.Change{
				{Partition: partition.ID(i), Epoch: row.Epoch, Primary: primary, InSync: in},
			}})
		}

		row := l.Map.Rows[i]
		rest := slices.DeleteFunc(slices.Clone(row.InSync), func(id partition.NodeID) bool { return id == 3 })
		if row.Primary == 3 {
			set(rest[0], row.InSync)
		}
		set(l.Map.Rows[i].Primary, rest)
	}

	if _, ok := l.Map.Peer(3); ok || !l.isGone(3) {
		t.Fatalf("not dropped: %+v", l.Map.Peers)
	}
	if got := l.propose(3, &ImportDone{}); got != ErrUnknownPeer {
		t.Fatalf("a proposal of the dropped peer: %v", got)
	}
}

func TestLeavingPeerWithoutReplicasIsDroppedAtOnce(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2)
	l.mustPropose(1, &RemovePeer{ID: 2})
	if _, ok := l.Map.Peer(2); ok || !l.isGone(2) || l.Map.Version != 3 {
		t.Fatalf("peers %+v, version %d", l.Map.Peers, l.Map.Version)
	}
}

func TestForgetPeer(t *testing.T) {
	down := func(l *testLog, ids ...partition.NodeID) {
		for _, id := range ids {
			l.mustPropose(1, &peerState{id, 1, peerDown})
		}
	}

	cases := []struct {
		name   string
		setup  func(*testLog)
		giveUp bool
		want   Refusal
	}{
		{"that is unknown", func(*testLog) {}, false, ErrUnknownPeer},
		{"that is up", func(l *testLog) { l.join(2, 3); l.syncTargets() }, true, ErrNotDown},
		{"that leaves and is heard", func(l *testLog) { l.join(2, 3); l.syncTargets(); l.mustPropose(1, &RemovePeer{ID: 2}) }, true, ErrNotDown},
		{"that is down, with replicas elsewhere", func(l *testLog) { l.join(2, 3); l.syncTargets(); down(l, 2) }, false, 0},
		{"that is down, with replicas on another one that is", func(l *testLog) { l.join(2, 3); setInSync(l, 0, 2, 3); down(l, 2, 3) }, false, 0},
		{"that is down with the last replica", func(l *testLog) { l.join(2, 3); setInSync(l, 0, 2); down(l, 2) }, false, ErrLastReplica},
		{"that is down with the last replica, given up", func(l *testLog) { l.join(2, 3); setInSync(l, 0, 2); down(l, 2) }, true, 0},
		{"that shares the last replicas with one forgotten", func(l *testLog) {
			l.join(2, 3)
			setInSync(l, 0, 2, 3)
			down(l, 2, 3)
			l.mustPropose(1, &ForgetPeer{ID: 3})
		}, false, ErrLastReplica},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := newTestLog(t, 8)
			c.setup(l)
			before := l.cloneMap()

			if got := l.propose(1, &ForgetPeer{2, c.giveUp}); got != c.want {
				t.Fatalf("got %v, want %v", got, c.want)
			}
			if c.want != 0 && l.Map.Version != before.Version {
				t.Fatal("the map was changed")
			}
			p, ok := l.Map.Peer(2)
			if c.want == 0 && ok && (p.State != partition.Leaving || !p.MarkedDown) {
				t.Fatalf("the forgotten peer: %+v", p)
			}
		})
	}
}

func TestPartitionIsResetWhenItsOnlyInSyncPeerIsForgotten(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2, 3)
	l.syncTargets()
	setInSync(l, 4, 2)
	l.mustPropose(1, &peerState{2, 1, peerDown})
	before := l.cloneMap()
	l.mustPropose(1, &ForgetPeer{2, true})
	v := l.Map.Version
	for i, row := range l.Map.Rows {
		prev := before.Rows[i]
		if i != 4 {
			if row.Epoch != prev.Epoch || row.ResetAt != 0 {
				t.Errorf("partition %d: %+v became %+v", i, prev, row)
			}
			continue
		}
		if row.Primary == 2 || len(row.InSync) != 1 || row.InSync[0] != row.Primary || row.Primary != row.Target[0] ||
			row.Epoch != partition.Epoch(v) || row.Term != partition.Term(v) || row.ResetAt != v || row.MinInSync != 1 {
			t.Errorf("partition %d at version %d: %+v", i, v, row)
		}
	}
	again, err := readState(bytes.NewReader(seal(l.State)))
	if err != nil || again.Map.Rows[4].ResetAt != v {
		t.Errorf("from a snapshot: %v", err)
	}
}

func TestForgottenPeerIsStillMarkedLeavingAfterItRestarts(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2, 3)
	l.syncTargets()
	l.mustPropose(1, &peerState{2, 1, peerDown})
	l.mustPropose(1, &ForgetPeer{ID: 2})
	if got := l.apply(header{2, 2, 1}, &peerUp{Address: "h2:1"}); got != 0 {
		t.Fatal(got)
	}
	if p, _ := l.Map.Peer(2); p.State != partition.Leaving || p.MarkedDown {
		t.Fatalf("after its start: %+v", p)
	}
}

func TestPeerCannotLeaveUntilAnotherPeerHasStarted(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2)
	if got := l.propose(1, &RemovePeer{ID: 1}); got != ErrLastPeer {
		t.Fatalf("with a peer that was only added: %v", got)
	}
	l.mustPropose(2, &ImportDone{})
	l.mustPropose(1, &RemovePeer{ID: 1})
}

func TestCancelLeave(t *testing.T) {
	l := newSettledLog(t, shape{partitions: 16, nodes: 4})
	l.mustPropose(4, &RemovePeer{ID: 4})
	l.mustPropose(4, &CancelLeave{4})
	for i, row := range l.Map.Rows {
		if !slices.Equal(sorted(row.Target), row.InSync) || l.peerState(4) != partition.Active {
			t.Errorf("partition %d is %+v, want no replica to move", i, row)
		}
	}

	l.mustPropose(4, &RemovePeer{ID: 4})
	l.mustPropose(1, &peerState{4, 1, peerDown})
	l.mustPropose(1, &CancelLeave{4})
	if l.peerState(4) != partition.Down {
		t.Errorf("a down node that stays is %v, want down", l.peerState(4))
	}
	l.mustPropose(1, &ForgetPeer{ID: 4})
	l.mustPropose(1, &peerState{4, 1, peerBack})
	if got := l.propose(4, &CancelLeave{4}); got != ErrForgotten {
		t.Errorf("after a forget: %v, want ErrForgotten", got)
	}
	l.settle()
	if got := l.propose(1, &CancelLeave{4}); got != ErrUnknownPeer {
		t.Errorf("after it has left: %v, want ErrUnknownPeer", got)
	}
}
