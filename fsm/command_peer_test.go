package fsm

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

func TestPeerRestartBeginsNewTermInPartitionsItLeads(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2, 3)
	l.syncTargets()
	before := l.cloneMap()
	if got := l.apply(header{1, 4, 1}, &peerUp{Address: "new:2"}); got != 0 {
		t.Fatal(got)
	}
	p, _ := l.Map.Peer(1)
	v := l.Map.Version
	if p.Incarnation != 4 || p.Address != "new:2" || p.UpAt != v || v != before.Version+1 {
		t.Fatalf("peer %+v at version %d", p, v)
	}
	for i, row := range l.Map.Rows {
		prev := before.Rows[i]
		if row.Primary == 1 {
			prev.Epoch, prev.Term = partition.Epoch(v), partition.Term(v)
		}
		if row.Epoch != prev.Epoch || row.Term != prev.Term || !slices.Equal(row.InSync, prev.InSync) {
			t.Fatalf("partition %d: got %+v, want %+v", i, row, prev)
		}
	}
}

func TestPeerAnnouncementWithoutRestartUpdatesOnlyItsAddress(t *testing.T) {
	l := newTestLog(t, 8)
	before := l.cloneMap()
	l.mustPropose(1, &peerUp{Address: "h1:1"})
	if l.Map.Version != before.Version {
		t.Fatal("the same address changed the map")
	}
	l.mustPropose(1, &peerUp{Address: "h1:2"})
	p, _ := l.Map.Peer(1)
	if p.Address != "h1:2" || p.UpAt != 1 || l.Map.Rows[0].Term != 1 {
		t.Fatalf("peer %+v, row %+v", p, l.Map.Rows[0])
	}
	if got := l.propose(1, &peerUp{Address: ""}); got != ErrInvalid {
		t.Fatalf("no Address: %v", got)
	}
}

func TestPeerStateTransitions(t *testing.T) {
	cases := []struct {
		name    string
		changes []peerChange
		want    partition.PeerState
		last    Refusal
		moves   bool // the last change produces a new map
	}{
		{"down", []peerChange{peerDown}, partition.Down, 0, true},
		{"down twice", []peerChange{peerDown, peerDown}, partition.Down, 0, false},
		{"back without having been down", []peerChange{peerBack}, partition.Active, 0, false},
		{"down and back", []peerChange{peerDown, peerBack}, partition.Active, 0, true},
		{"replaced", []peerChange{peerDown, peerReplaced}, partition.Replaced, 0, true},
		{"replaced while active", []peerChange{peerReplaced}, partition.Active, ErrNotDown, false},
		{"replaced and down", []peerChange{peerDown, peerReplaced, peerDown}, partition.Replaced, 0, false},
		{"replaced and back", []peerChange{peerDown, peerReplaced, peerBack}, partition.Active, 0, true},
		{"nonsense", []peerChange{"asleep"}, partition.Active, ErrInvalid, false},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := newTestLog(t, 8)
			l.join(2, 3, 4)
			l.syncTargets()

			var got Refusal
			var before *partition.Map
			for _, change := range c.changes {
				before = l.cloneMap()
				got = l.propose(1, &peerState{2, 1, change})
			}
			if got != c.last || l.peerState(2) != c.want || (l.Map.Version != before.Version) != c.moves {
				t.Fatalf("got %v, state %v, map changed %v", got, l.peerState(2), l.Map.Version != before.Version)
			}

			planned := false
			for _, row := range l.Map.Rows {
				planned = planned || slices.Contains(row.Target, 2)
			}
			if planned != (c.want != partition.Replaced) {
				t.Fatalf("planned on the peer: %v", planned)
			}
		})
	}
}

func TestPeerIsNotMarkedDownIfUnknownLeavingOrOfAnotherIncarnation(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2)
	if got := l.propose(1, &peerState{2, 2, peerDown}); got != ErrStale {
		t.Fatalf("an incarnation to come: %v", got)
	}
	if got := l.propose(1, &peerState{7, 1, peerDown}); got != ErrUnknownPeer {
		t.Fatalf("an unknown peer: %v", got)
	}
	l.syncTargets()
	l.mustPropose(1, &RemovePeer{ID: 2})
	l.mustPropose(1, &peerState{2, 1, peerDown})
	if got := l.peerState(2); got != partition.Leaving {
		t.Fatalf("the leaving peer is %v", got)
	}
}

func TestPeerUpReactivatesDownPeer(t *testing.T) {
	for _, changes := range [][]peerChange{{peerDown}, {peerDown, peerReplaced}} {
		l := newTestLog(t, 8)
		l.join(2, 3, 4)
		l.syncTargets()
		for _, change := range changes {
			l.mustPropose(1, &peerState{2, 1, change})
		}
		if got := l.apply(header{2, 2, 1}, &peerUp{Address: "h2:1"}); got != 0 {
			t.Fatal(got)
		}
		if got := l.peerState(2); got != partition.Active || !l.Map.HasReplicas(2) {
			t.Fatalf("after %v: %v, has replicas planned: %v", changes, got, l.Map.HasReplicas(2))
		}
	}
}
