package fsm

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

func TestPeerUpBeginsNewTerms(t *testing.T) {
	l := first(t, 8)
	l.join(2, 3)
	l.fill()
	before := l.copy()
	if got := l.apply(header{1, 4, 1}, &peerUp{Address: "new:2"}); got != 0 {
		t.Fatal(got)
	}
	p, _ := l.Map.Peer(1)
	v := l.Map.Version
	if p.Incarnation != 4 || p.Address != "new:2" || p.UpAt != v || v != before.Version+1 {
		t.Fatalf("peer %+v at version %d", p, v)
	}
	for i, row := range l.Map.Table {
		was := before.Table[i]
		if row.Primary == 1 {
			was.Epoch, was.Term = partition.Epoch(v), partition.Term(v)
		}
		if row.Epoch != was.Epoch || row.Term != was.Term || !slices.Equal(row.InSync, was.InSync) {
			t.Fatalf("partition %d: got %+v, want %+v", i, row, was)
		}
	}
}

func TestPeerUpOfTheSameIncarnationMovesTheAddressOnly(t *testing.T) {
	l := first(t, 8)
	before := l.copy()
	l.must(1, &peerUp{Address: "h1:1"})
	if l.Map.Version != before.Version {
		t.Fatal("the same address changed the map")
	}
	l.must(1, &peerUp{Address: "h1:2"})
	p, _ := l.Map.Peer(1)
	if p.Address != "h1:2" || p.UpAt != 1 || l.Map.Table[0].Term != 1 {
		t.Fatalf("peer %+v, row %+v", p, l.Map.Table[0])
	}
	if got := l.by(1, &peerUp{Address: ""}); got != ErrInvalid {
		t.Fatalf("no Address: %v", got)
	}
}

func TestPeerStates(t *testing.T) {
	cases := []struct {
		name  string
		turns []peerChange
		want  partition.PeerState
		last  Refusal
		moves bool // the last turn changes the map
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
			l := first(t, 8)
			l.join(2, 3, 4)
			l.fill()
			var got Refusal
			var before *partition.Map
			for _, turn := range c.turns {
				before = l.copy()
				got = l.by(1, &peerState{2, 1, turn})
			}
			if got != c.last || l.state(2) != c.want || (l.Map.Version != before.Version) != c.moves {
				t.Fatalf("got %v, state %v, map changed %v", got, l.state(2), l.Map.Version != before.Version)
			}
			planned := false
			for _, row := range l.Map.Table {
				planned = planned || slices.Contains(row.Target, 2)
			}
			if planned != (c.want != partition.Replaced) {
				t.Fatalf("planned on the peer: %v", planned)
			}
		})
	}
}

func TestPeerStateIsAboutOneIncarnation(t *testing.T) {
	l := first(t, 8)
	l.join(2)
	if got := l.by(1, &peerState{2, 2, peerDown}); got != ErrStale {
		t.Fatalf("an incarnation to come: %v", got)
	}
	if got := l.by(1, &peerState{7, 1, peerDown}); got != ErrUnknownPeer {
		t.Fatalf("an unknown peer: %v", got)
	}
	l.fill()
	l.must(1, &RemovePeer{2})
	l.must(1, &peerState{2, 1, peerDown})
	if got := l.state(2); got != partition.Leaving {
		t.Fatalf("the leaving peer is %v", got)
	}
}

func TestPeerUpWakes(t *testing.T) {
	for _, turns := range [][]peerChange{{peerDown}, {peerDown, peerReplaced}} {
		l := first(t, 8)
		l.join(2, 3, 4)
		l.fill()
		for _, turn := range turns {
			l.must(1, &peerState{2, 1, turn})
		}
		if got := l.apply(header{2, 2, 1}, &peerUp{Address: "h2:1"}); got != 0 {
			t.Fatal(got)
		}
		if got := l.state(2); got != partition.Active || !l.Map.HasCopies(2) {
			t.Fatalf("after %v: %v, has copies planned: %v", turns, got, l.Map.HasCopies(2))
		}
	}
}
