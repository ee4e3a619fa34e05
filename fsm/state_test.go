package fsm

import "testing"

func TestApplyRejectsStaleCommandNumberOrIncarnation(t *testing.T) {
	cases := []struct {
		name string
		h    header
		c    command
		want Refusal
	}{
		{"the next number", header{1, 1, 8}, joiner(3), 0},
		{"a gap", header{1, 1, 80}, joiner(3), 0},
		{"the number before", header{1, 1, 7}, joiner(3), ErrVoid},
		{"an old number", header{1, 1, 3}, joiner(3), ErrVoid},
		{"another proposer's low number", header{2, 1, 1}, joiner(3), 0},
		{"number 0", header{2, 1, 0}, joiner(3), ErrVoid},
		{"somebody who is no peer", header{5, 1, 100}, joiner(3), ErrUnknownPeer},
		{"an earlier incarnation", header{1, 0, 100}, joiner(3), ErrStale},
		{"an incarnation that is not up yet", header{1, 2, 1}, joiner(3), ErrStale},
		{"PeerUp of a new incarnation from number 1", header{1, 2, 1}, &peerUp{Address: "h1:1"}, 0},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := newTestLog(t, 4)
			l.number[1] = 6
			l.join(2)
			prev := l.Map.Version

			if got := l.apply(c.h, c.c); got != c.want {
				t.Fatalf("got %v, want %v", got, c.want)
			}

			wantVersion := prev
			if c.want == 0 {
				wantVersion++
			}
			if l.Map.Version != wantVersion {
				t.Fatalf("ring version %d, want %d", l.Map.Version, wantVersion)
			}
		})
	}
}

func TestRefusedCommandIsRecorded(t *testing.T) {
	l := newTestLog(t, 4)
	before := l.cloneMap()
	if got := l.propose(1, &RemovePeer{ID: 1}); got != ErrLastPeer {
		t.Fatalf("got %v", got)
	}
	if l.Map.Version != before.Version {
		t.Fatal("the map was changed")
	}
	if p, _ := l.Last[1], true; p.Result != ErrLastPeer || p.Number != 1 {
		t.Fatalf("last command %+v", p)
	}
	if got := l.apply(header{1, 1, 1}, joiner(2)); got != ErrVoid {
		t.Fatalf("its number used again: %v", got)
	}
}
