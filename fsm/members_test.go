package fsm

import (
	"bytes"
	"slices"
	"strings"
	"testing"

	"pipelinedht/partition"
)

func TestAddPeerPlansAnew(t *testing.T) {
	l := first(t, 8)
	l.join(2)
	p, _ := l.Map.Peer(2)
	want := partition.Peer{ID: 2, Name: "n2", Address: "h2:1", Incarnation: 1, Importing: true, JoinID: 102, UpAt: 2}
	if p != want {
		t.Fatalf("got %+v, want %+v", p, want)
	}
	if l.Map.Version != 2 || l.Map.Stamp != 5 {
		t.Fatalf("version %d, stamp %d", l.Map.Version, l.Map.Stamp)
	}
	for i, row := range l.Map.Table {
		if len(row.Target) != 2 || len(row.InSync) != 1 || row.Epoch != 1 || row.MinInSync != 1 {
			t.Fatalf("partition %d: %+v", i, row)
		}
	}
	low := joiner(3)
	low.Stamp = 4
	l.must(1, low)
	if l.Map.Stamp != 5 {
		t.Fatalf("the stamp fell to %d", l.Map.Stamp)
	}
}

func TestAddPeerIsRefused(t *testing.T) {
	at := func(id partition.NodeID, change func(*AddPeer)) *AddPeer {
		c := joiner(id)
		change(c)
		return c
	}
	named := func(name, address string) func(*AddPeer) {
		return func(c *AddPeer) { c.Name, c.Address = name, address }
	}
	cases := []struct {
		name  string
		setup func(*log)
		c     *AddPeer
		want  Refusal
	}{
		{"without a name", nil, at(4, named("", "h4:1")), ErrInvalid},
		{"without an address", nil, at(4, named("n4", "")), ErrInvalid},
		{"without an id", nil, at(4, func(c *AddPeer) { c.ID = 0 }), ErrInvalid},
		{"without a join id", nil, at(4, func(c *AddPeer) { c.JoinID = 0 }), ErrInvalid},
		{"under a live peer's name", nil, at(4, named("n2", "h4:1")), ErrNameTaken},
		{"under a peer's id, by another join", nil, at(2, func(c *AddPeer) { c.JoinID = 9 }), ErrIDTaken},
		{"under another joiner's join id", nil, at(4, func(c *AddPeer) { c.JoinID = 102 }), ErrBarred},
		{"under an aborted join id", func(l *log) { l.must(1, &AbortJoin{104}) }, joiner(4), ErrBarred},
		{"under the id of a peer that is gone", func(l *log) { l.must(1, &RemovePeer{2}) }, joiner(2), ErrBarred},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := first(t, 8)
			l.join(2, 3)
			if c.setup != nil {
				c.setup(l)
			}
			before := l.copy()
			if got := l.by(3, c.c); got != c.want || l.Map.Version != before.Version {
				t.Fatalf("got %v, want %v; map changed: %v", got, c.want, l.Map.Version != before.Version)
			}
		})
	}
}

func TestAddPeerRepeatedChangesNothing(t *testing.T) {
	l := first(t, 8)
	l.join(2)
	before := l.copy()
	again := joiner(2)
	again.Stamp, again.Address = 99, "elsewhere:1"
	l.must(1, again)
	if l.Map.Version != before.Version {
		t.Fatalf("got %+v, want %+v", l.Map, before)
	}
}

func TestANameIsTakenOverFromThePeerThatLostIt(t *testing.T) {
	cases := []struct {
		name    string
		turns   []peerChange
		address string
	}{
		{"that is down", []peerChange{peerDown}, "other:1"},
		{"that is replaced", []peerChange{peerDown, peerReplaced}, "other:1"},
		{"whose address the joiner has", nil, "h2:1"},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := first(t, 8)
			l.join(2, 3)
			l.fill()
			for _, turn := range c.turns {
				l.must(1, &peerState{2, 1, turn})
			}
			l.must(1, &AddPeer{ID: 4, JoinID: 104, Name: "n2", Address: c.address})
			if got := l.state(2); got != partition.Leaving {
				t.Fatalf("the old peer is %v", got)
			}
			if got := l.state(4); got != partition.Active {
				t.Fatalf("the new peer is %v", got)
			}
			for i, row := range l.Map.Table {
				for _, id := range row.Target {
					if id == 2 {
						t.Fatalf("partition %d is still planned on the old peer: %v", i, row.Target)
					}
				}
			}
			if p, _ := l.Map.PeerNamed("n2"); p.ID != 4 {
				t.Fatalf("the name means node %d", p.ID)
			}
		})
	}
}

func TestAbortJoin(t *testing.T) {
	l := first(t, 8)
	if got := l.by(1, &AbortJoin{0}); got != ErrInvalid {
		t.Fatalf("no join id: %v", got)
	}
	before := l.copy()
	l.must(1, &AbortJoin{102})
	l.must(1, &AbortJoin{102})
	if l.Map.Version != before.Version {
		t.Fatal("the map was changed")
	}
	if got := l.by(1, joiner(2)); got != ErrBarred {
		t.Fatalf("the join after its abort: %v", got)
	}
	l.join(3)
	if got := l.by(1, &AbortJoin{103}); got != ErrJoined {
		t.Fatalf("the abort after the join: %v", got)
	}
	l.must(1, &RemovePeer{3})
	l.must(1, &AbortJoin{103})
}

func TestImportDoneTakesTheProposersMarkOff(t *testing.T) {
	l := first(t, 8)
	l.join(2, 3)
	l.must(2, &ImportDone{})
	two, _ := l.Map.Peer(2)
	three, _ := l.Map.Peer(3)
	if two.Importing || !three.Importing {
		t.Fatalf("importing: %v, %v", two.Importing, three.Importing)
	}
	before := l.copy()
	l.must(2, &ImportDone{})
	if l.Map.Version != before.Version {
		t.Fatal("the repeat changed the map")
	}
}

func TestDepartingBarsJoinersUntilStay(t *testing.T) {
	l := first(t, 8)
	if got := l.by(1, &Departing{0}); got != ErrInvalid {
		t.Fatalf("no join id: %v", got)
	}
	l.must(1, &Departing{50})
	l.must(1, &Departing{50})
	if l.Map.Departing != 50 || l.Map.Version != 2 {
		t.Fatalf("departing %d at version %d", l.Map.Departing, l.Map.Version)
	}
	for name, c := range map[string]command{
		"a joiner": joiner(2), "another departing": &Departing{51}, "another's stay": &Stay{51},
	} {
		if got := l.by(1, c); got != ErrDeparting {
			t.Fatalf("%s: %v", name, got)
		}
	}
	l.must(1, &Stay{50})
	l.must(1, &Stay{50})
	l.join(2)
	if got := l.by(1, &Departing{52}); got != ErrNotAlone {
		t.Fatalf("departing from a cluster of two: %v", got)
	}
}

func TestRemovePeer(t *testing.T) {
	cases := []struct {
		name  string
		setup func(*log)
		id    partition.NodeID
		want  Refusal
	}{
		{"that is unknown", func(l *log) { l.join(2) }, 7, ErrUnknownPeer},
		{"that is the only one", func(*log) {}, 1, ErrLastPeer},
		{"when all others are down", func(l *log) { l.join(2); l.must(1, &peerState{2, 1, peerDown}) }, 1, ErrLastPeer},
		{"when all others leave", func(l *log) { l.join(2); l.fill(); l.must(1, &RemovePeer{2}) }, 1, ErrLastPeer},
		{"that is down with the last copies", func(l *log) { l.join(2, 3); l.must(2, &peerState{1, 1, peerDown}) }, 1, ErrLastCopy},
		{"that is down, with copies elsewhere", func(l *log) { l.join(2, 3); l.fill(); l.must(2, &peerState{3, 1, peerDown}) }, 3, 0},
		{"that is live with the last copies", func(l *log) { l.join(2) }, 1, 0},
		{"twice", func(l *log) { l.join(2); l.fill(); l.must(1, &RemovePeer{2}) }, 2, 0},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := first(t, 8)
			c.setup(l)
			before := l.copy()
			proposer := l.Map.Peers[len(l.Map.Peers)-1].ID
			if got := l.by(proposer, &RemovePeer{c.id}); got != c.want {
				t.Fatalf("got %v, want %v", got, c.want)
			}
			if c.want != 0 {
				if l.Map.Version != before.Version {
					t.Fatal("the map was changed")
				}
				return
			}
			if got := l.state(c.id); got != partition.Leaving {
				t.Fatalf("the peer is %v", got)
			}
		})
	}
}

func TestALeavingPeerIsDroppedWithItsLastCopy(t *testing.T) {
	l := first(t, 8)
	l.join(2, 3)
	l.fill()
	for i, row := range l.Map.Table {
		if row.MinInSync != 2 {
			t.Fatalf("partition %d, filled, has minimum %d", i, row.MinInSync)
		}
	}
	l.must(1, &RemovePeer{3})
	if l.Map.WantedCopies() != 2 || l.Map.Table[0].MinInSync != 1 {
		t.Fatalf("wanted %d, minimum %d", l.Map.WantedCopies(), l.Map.Table[0].MinInSync)
	}
	for i := range l.Map.Table {
		if _, ok := l.Map.Peer(3); !ok {
			t.Fatalf("dropped with %d copies left", len(l.Map.Table)-i)
		}
		set := func(primary partition.NodeID, in ids) {
			row := l.Map.Table[i]
			l.must(row.Primary, &changeCopies{[]partition.Change{
				{Partition: partition.ID(i), Epoch: row.Epoch, Primary: primary, InSync: in},
			}})
		}
		row := l.Map.Table[i]
		rest := slices.DeleteFunc(slices.Clone(row.InSync), func(id partition.NodeID) bool { return id == 3 })
		if row.Primary == 3 {
			set(rest[0], row.InSync)
		}
		set(l.Map.Table[i].Primary, rest)
	}
	if _, ok := l.Map.Peer(3); ok || !l.isGone(3) {
		t.Fatalf("not dropped: %+v", l.Map.Peers)
	}
	if got := l.by(3, &ImportDone{}); got != ErrUnknownPeer {
		t.Fatalf("a proposal of the dropped peer: %v", got)
	}
}

func TestAPeerWithoutCopiesIsDroppedAtOnce(t *testing.T) {
	l := first(t, 8)
	l.join(2)
	l.must(1, &RemovePeer{2})
	if _, ok := l.Map.Peer(2); ok || !l.isGone(2) || l.Map.Version != 3 {
		t.Fatalf("peers %+v, version %d", l.Map.Peers, l.Map.Version)
	}
}

func TestForgetPeer(t *testing.T) {
	down := func(l *log, ids ...partition.NodeID) {
		for _, id := range ids {
			l.must(1, &peerState{id, 1, peerDown})
		}
	}
	cases := []struct {
		name   string
		setup  func(*log)
		giveUp bool
		want   Refusal
	}{
		{"that is unknown", func(*log) {}, false, ErrUnknownPeer},
		{"that is up", func(l *log) { l.join(2, 3); l.fill() }, true, ErrNotDown},
		{"that leaves and is heard", func(l *log) { l.join(2, 3); l.fill(); l.must(1, &RemovePeer{2}) }, true, ErrNotDown},
		{"that is down, with copies elsewhere", func(l *log) { l.join(2, 3); l.fill(); down(l, 2) }, false, 0},
		{"that is down, with copies on another one that is", func(l *log) { l.join(2, 3); only(l, 0, 2, 3); down(l, 2, 3) }, false, 0},
		{"that is down with the last copy", func(l *log) { l.join(2, 3); only(l, 0, 2); down(l, 2) }, false, ErrLastCopy},
		{"that is down with the last copy, given up", func(l *log) { l.join(2, 3); only(l, 0, 2); down(l, 2) }, true, 0},
		{"that shares the last copies with one forgotten", func(l *log) {
			l.join(2, 3)
			only(l, 0, 2, 3)
			down(l, 2, 3)
			l.must(1, &ForgetPeer{ID: 3})
		}, false, ErrLastCopy},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := first(t, 8)
			c.setup(l)
			before := l.copy()
			if got := l.by(1, &ForgetPeer{2, c.giveUp}); got != c.want {
				t.Fatalf("got %v, want %v", got, c.want)
			}
			if c.want != 0 && l.Map.Version != before.Version {
				t.Fatal("the map was changed")
			}
			p, ok := l.Map.Peer(2)
			if c.want == 0 && ok && (p.State != partition.Leaving || !p.Silent) {
				t.Fatalf("the forgotten peer: %+v", p)
			}
		})
	}
}

// only makes in the in-sync set of a partition, and its first the primary.
func only(l *log, id partition.ID, in ...partition.NodeID) {
	l.t.Helper()
	set := func(by, primary partition.NodeID, in ...partition.NodeID) {
		l.must(by, &changeCopies{[]partition.Change{{
			Partition: id, Epoch: l.Map.Table[id].Epoch, Primary: primary, InSync: sorted(in),
		}}})
	}
	set(1, 1, append(in, 1)...)
	set(in[0], in[0], in...)
	if row := l.Map.Table[id]; row.Primary != in[0] || !slices.Equal(row.InSync, sorted(in)) {
		l.t.Fatalf("partition %d: %+v", id, row)
	}
}

func TestWhatIsGivenUpBeginsAnew(t *testing.T) {
	l := first(t, 8)
	l.join(2, 3)
	l.fill()
	only(l, 4, 2)
	l.must(1, &peerState{2, 1, peerDown})
	before := l.copy()
	l.must(1, &ForgetPeer{2, true})
	v := l.Map.Version
	for i, row := range l.Map.Table {
		was := before.Table[i]
		if i != 4 {
			if row.Epoch != was.Epoch || row.ResetAt != 0 {
				t.Errorf("partition %d: %+v became %+v", i, was, row)
			}
			continue
		}
		if row.Primary == 2 || len(row.InSync) != 1 || row.InSync[0] != row.Primary || row.Primary != row.Target[0] ||
			row.Epoch != partition.Epoch(v) || row.Term != partition.Term(v) || row.ResetAt != v || row.MinInSync != 1 {
			t.Errorf("partition %d at version %d: %+v", i, v, row)
		}
	}
	again, err := readState(bytes.NewReader(seal(l.State)))
	if err != nil || again.Map.Table[4].ResetAt != v {
		t.Errorf("from a snapshot: %v", err)
	}
}

func TestAPeerThatReturnsWhileItIsForgottenHandsOver(t *testing.T) {
	l := first(t, 8)
	l.join(2, 3)
	l.fill()
	l.must(1, &peerState{2, 1, peerDown})
	l.must(1, &ForgetPeer{ID: 2})
	if got := l.apply(header{2, 2, 1}, &peerUp{Address: "h2:1"}); got != 0 {
		t.Fatal(got)
	}
	if p, _ := l.Map.Peer(2); p.State != partition.Leaving || p.Silent {
		t.Fatalf("after its start: %+v", p)
	}
}

func TestAPeerThatNeverCameUpIsNoneToHandOverTo(t *testing.T) {
	l := first(t, 8)
	l.join(2)
	if got := l.by(1, &RemovePeer{1}); got != ErrLastPeer {
		t.Fatalf("with a peer that was only added: %v", got)
	}
	l.must(2, &ImportDone{})
	l.must(1, &RemovePeer{1})
}

func TestTheOldPeerOfANameIsNotWaitedFor(t *testing.T) {
	l := first(t, 8)
	l.join(2)
	only(l, 0, 2)
	successor := joiner(3)
	successor.Name, successor.Address = "n2", "h2:1"
	l.must(1, successor)
	if p, _ := l.Map.Peer(2); p.State != partition.Leaving || !p.Silent || l.Map.Table[0].Primary != 2 {
		t.Fatalf("the old peer: %+v, its last copy: %+v", p, l.Map.Table[0])
	}
	if got := l.by(1, &ForgetPeer{ID: 2}); got != ErrLastCopy {
		t.Fatalf("forgotten without a word on its last copy: %v", got)
	}
	l.must(1, &ForgetPeer{2, true})
	if _, ok := l.Map.Peer(2); ok || l.Map.Table[0].Primary == 2 {
		t.Fatalf("given up: peers %+v, row %+v", l.Map.Peers, l.Map.Table[0])
	}
}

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

func TestARowBelowItsMinimumReplacesAtOnce(t *testing.T) {
	l := first(t, 8)
	l.join(2, 3, 4, 5)
	l.fill()
	row := l.Map.Table[0]
	backups := slices.DeleteFunc(slices.Clone(row.InSync), func(id partition.NodeID) bool { return id == row.Primary })
	for i, want := range []partition.PeerState{partition.Down, partition.Replaced} {
		l.must(row.Primary, &peerState{backups[i], 1, peerDown})
		for _, id := range backups[:i+1] {
			if got := l.state(id); got != want {
				t.Errorf("%d of three copies down, and peer %d is %v, want %v", i+1, id, got, want)
			}
		}
	}
	for i, row := range l.Map.Table {
		if slices.Contains(row.Target, backups[0]) || slices.Contains(row.Target, backups[1]) {
			t.Errorf("partition %d is planned on %v", i, row.Target)
		}
	}
}

func TestLosingALiveCopyReplacesDownPeersAtOnce(t *testing.T) {
	l := first(t, 1)
	l.join(2, 3, 4)
	l.fill()
	row := l.Map.Table[0]
	var away, other partition.NodeID
	for _, id := range row.InSync {
		if id != row.Primary {
			away, other = other, id
		}
	}
	l.must(row.Primary, &peerState{away, 1, peerDown})
	if got := l.state(away); got != partition.Down {
		t.Fatalf("the down peer is %v", got)
	}
	// The other live backup is dropped for slowness: one live copy of three.
	l.must(row.Primary, &changeCopies{[]partition.Change{
		{Partition: 0, Epoch: row.Epoch, Primary: row.Primary, InSync: sorted([]partition.NodeID{row.Primary, away})},
	}})
	if got := l.state(away); got != partition.Replaced {
		t.Fatalf("the down peer is %v; row %+v, live peer %d", got, l.Map.Table[0], other)
	}
}

func TestNewFeaturesWaitForTheLastPeerOfAnOldRelease(t *testing.T) {
	l := first(t, 8)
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
	l.must(1, &peerState{3, 1, peerDown})
	up(2, 2, 2)
	level(0, "one has yet to come back")
	l.must(1, &RemovePeer{3})
	level(2, "it is gone")
	if got := up(2, 3, 1); got != ErrOldRelease {
		t.Errorf("the old release comes back: %v, want ErrOldRelease", got)
	}
	if got := l.by(1, joiner(4)); got != ErrOldRelease {
		t.Errorf("the old release joins: %v, want ErrOldRelease", got)
	}
	up(2, 4, 3)
	level(3, "all have the newest release")
}

// zoned returns a log of peers 1 to 3, in which the first two have the zones a and b.
func zoned(t *testing.T) *log {
	l := first(t, 8)
	l.Map.Level = partition.ZoneLevel
	l.joinAtLevel(partition.ZoneLevel, 2, 3)
	l.tell(1, "a")
	l.tell(2, "b")
	return l
}

// joinAtLevel adds peers of a release, without zones.
func (l *log) joinAtLevel(level partition.Level, ids ...partition.NodeID) {
	l.t.Helper()
	for _, id := range ids {
		c := joiner(id)
		c.Level = level
		l.must(1, c)
	}
}

// tell tells the zone of a peer that has started before.
func (l *log) tell(id partition.NodeID, zone string) {
	l.t.Helper()
	p, _ := l.Map.Peer(id)
	l.must(id, &peerUp{p.Address, p.Level, zone, 0})
}

func (l *log) zones() (all []string) {
	for _, p := range l.Map.Peers {
		all = append(all, p.Zone)
	}
	return all
}

// Older releases do not know zones. If some nodes had them in their maps, and others not, the maps would
// differ.
func TestZonesAreIgnoredUntilAllNodesKnowThem(t *testing.T) {
	l := first(t, 8)
	l.joinAtLevel(partition.ZoneLevel-1, 2, 3)
	l.tell(1, "a")
	up := func(id partition.NodeID) {
		l.number[id]++
		if got := l.apply(header{id, 2, l.number[id]}, &peerUp{"h:1", partition.ZoneLevel, "a", 0}); got != 0 {
			t.Fatal(got)
		}
	}
	for id := range partition.NodeID(3) {
		up(id + 1)
		if got := l.zones(); !slices.Equal(got, []string{"", "", ""}) {
			t.Fatalf("%d nodes know zones: the map has %q", id+1, got)
		}
	}
	for id, zone := range []string{"a", "b", "c"} {
		l.tell(partition.NodeID(id+1), zone)
	}
	if got := l.zones(); !slices.Equal(got, []string{"a", "b", "c"}) {
		t.Fatalf("all nodes have told their zones: the map has %q", got)
	}
}

func TestAPeerThatTellsNoZoneKeepsItsOwn(t *testing.T) {
	l := zoned(t)
	for _, tt := range []struct{ told, want string }{{"", "b"}, {strings.Repeat("z", maxString+1), "b"}, {"c", "c"}} {
		l.number[2]++
		p, _ := l.Map.Peer(2)
		if got := l.apply(header{2, p.Incarnation + 1, l.number[2]}, &peerUp{p.Address, p.Level, tt.told, 0}); got != 0 {
			t.Fatal(got)
		}
		if p, _ = l.Map.Peer(2); p.Zone != tt.want {
			t.Errorf("told %.9q: got zone %q, want %q", tt.told, p.Zone, tt.want)
		}
	}
}

func TestOnceEveryPeerHasAZoneAJoinerNeedsOne(t *testing.T) {
	without := func(l *log) *AddPeer {
		c := joiner(4)
		c.Level = partition.ZoneLevel
		return c
	}
	l := zoned(t)
	l.must(1, without(l)) // one peer still has none
	for _, finish := range map[string]func(l *log){
		"the last one tells its zone": func(l *log) { l.tell(3, "c") },
		"the last one leaves":         func(l *log) { l.must(1, &RemovePeer{3}) },
	} {
		l := zoned(t)
		finish(l)
		before, c := l.copy(), without(l)
		if got := l.by(1, c); got != ErrNoZone || l.Map.Version != before.Version {
			t.Errorf("a node without a zone joins: %v, want ErrNoZone", got)
		}
		c.Name, c.Address = "n2", "h2:1" // as a node that has lost its data does
		if got := l.by(1, c); got != ErrNoZone {
			t.Errorf("it takes the place of a peer: %v, want ErrNoZone", got)
		}
		c.Zone = "b"
		l.must(1, c)
	}
}
