package fsm

import (
	"testing"

	"pipelinedht/partition"
)

func TestAddPeerAddsJoinerToPartitionTargets(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2)
	p, _ := l.Map.Peer(2)
	want := partition.Peer{ID: 2, Name: "n2", Address: "h2:1", Incarnation: 1, Importing: true, JoinID: 102, UpAt: 2}
	if p != want {
		t.Fatalf("got %+v, want %+v", p, want)
	}
	if l.Map.Version != 2 || l.Map.Timestamp != 5 {
		t.Fatalf("version %d, timestamp %d", l.Map.Version, l.Map.Timestamp)
	}
	for i, row := range l.Map.Rows {
		if len(row.Target) != 2 || len(row.InSync) != 1 || row.Epoch != 1 || row.MinInSync != 1 {
			t.Fatalf("partition %d: %+v", i, row)
		}
	}
	low := joiner(3)
	low.Timestamp = 4
	l.mustPropose(1, low)
	if l.Map.Timestamp != 5 {
		t.Fatalf("the closed timestamp fell to %d", l.Map.Timestamp)
	}
}

func TestAddPeerRejectsInvalidOrConflictingJoiner(t *testing.T) {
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
		setup func(*testLog)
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
		{"under an aborted join id", func(l *testLog) { l.mustPropose(1, &AbortJoin{104}) }, joiner(4), ErrBarred},
		{"under the id of a peer that is gone", func(l *testLog) { l.mustPropose(1, &RemovePeer{ID: 2}) }, joiner(2), ErrBarred},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := newTestLog(t, 8)
			l.join(2, 3)
			if c.setup != nil {
				c.setup(l)
			}
			before := l.cloneMap()

			if got := l.propose(3, c.c); got != c.want || l.Map.Version != before.Version {
				t.Fatalf("got %v, want %v; map changed: %v", got, c.want, l.Map.Version != before.Version)
			}
		})
	}
}

func TestAddPeerIsIdempotent(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2)
	before := l.cloneMap()
	again := joiner(2)
	again.Timestamp, again.Address = 99, "elsewhere:1"
	l.mustPropose(1, again)
	if l.Map.Version != before.Version {
		t.Fatalf("got %+v, want %+v", l.Map, before)
	}
}

func TestJoinerTakesOverNameOfPeerThatIsDownOrAtSameAddress(t *testing.T) {
	cases := []struct {
		name    string
		changes []peerChange
		address string
	}{
		{"that is down", []peerChange{peerDown}, "other:1"},
		{"that is replaced", []peerChange{peerDown, peerReplaced}, "other:1"},
		{"whose address the joiner has", nil, "h2:1"},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := newTestLog(t, 8)
			l.join(2, 3)
			l.syncTargets()
			for _, change := range c.changes {
				l.mustPropose(1, &peerState{2, 1, change})
			}

			l.mustPropose(1, &AddPeer{ID: 4, JoinID: 104, Name: "n2", Address: c.address})

			if got := l.peerState(2); got != partition.Leaving {
				t.Fatalf("the old peer is %v", got)
			}
			if got := l.peerState(4); got != partition.Active {
				t.Fatalf("the new peer is %v", got)
			}

			for i, row := range l.Map.Rows {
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
	l := newTestLog(t, 8)
	if got := l.propose(1, &AbortJoin{0}); got != ErrInvalid {
		t.Fatalf("no join id: %v", got)
	}
	before := l.cloneMap()
	l.mustPropose(1, &AbortJoin{102})
	l.mustPropose(1, &AbortJoin{102})
	if l.Map.Version != before.Version {
		t.Fatal("the map was changed")
	}
	if got := l.propose(1, joiner(2)); got != ErrBarred {
		t.Fatalf("the join after its abort: %v", got)
	}
	l.join(3)
	if got := l.propose(1, &AbortJoin{103}); got != ErrJoined {
		t.Fatalf("the abort after the join: %v", got)
	}
	l.mustPropose(1, &RemovePeer{ID: 3})
	l.mustPropose(1, &AbortJoin{103})
}

func TestImportDoneCommandClearsOnlyProposersImportingFlag(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2, 3)
	l.mustPropose(2, &ImportDone{})
	two, _ := l.Map.Peer(2)
	three, _ := l.Map.Peer(3)
	if two.Importing || !three.Importing {
		t.Fatalf("importing: %v, %v", two.Importing, three.Importing)
	}
	before := l.cloneMap()
	l.mustPropose(2, &ImportDone{})
	if l.Map.Version != before.Version {
		t.Fatal("the retry changed the map")
	}
}

func TestDepartingClusterRejectsJoinersUntilCancelled(t *testing.T) {
	l := newTestLog(t, 8)
	if got := l.propose(1, &Departing{0}); got != ErrInvalid {
		t.Fatalf("no join id: %v", got)
	}
	l.mustPropose(1, &Departing{50})
	l.mustPropose(1, &Departing{50})
	if l.Map.Departing != 50 || l.Map.Version != 2 {
		t.Fatalf("departing %d at version %d", l.Map.Departing, l.Map.Version)
	}
	for name, c := range map[string]command{
		"a joiner": joiner(2), "another departing": &Departing{51}, "another's stay": &Stay{51},
	} {
		if got := l.propose(1, c); got != ErrDeparting {
			t.Fatalf("%s: %v", name, got)
		}
	}
	l.mustPropose(1, &Stay{50})
	l.mustPropose(1, &Stay{50})
	l.join(2)
	if got := l.propose(1, &Departing{52}); got != ErrNotAlone {
		t.Fatalf("departing from a cluster of two: %v", got)
	}
}

func TestNameTakeoverMarksOldPeerDown(t *testing.T) {
	l := newTestLog(t, 8)
	l.join(2)
	setInSync(l, 0, 2)
	successor := joiner(3)
	successor.Name, successor.Address = "n2", "h2:1"
	l.mustPropose(1, successor)
	if p, _ := l.Map.Peer(2); p.State != partition.Leaving || !p.MarkedDown || l.Map.Rows[0].Primary != 2 {
		t.Fatalf("the old peer: %+v, its last replica: %+v", p, l.Map.Rows[0])
	}
	if got := l.propose(1, &ForgetPeer{ID: 2}); got != ErrLastReplica {
		t.Fatalf("forgotten without giving up its last replica: %v", got)
	}
	l.mustPropose(1, &ForgetPeer{2, true})
	if _, ok := l.Map.Peer(2); ok || l.Map.Rows[0].Primary == 2 {
		t.Fatalf("given up: peers %+v, row %+v", l.Map.Peers, l.Map.Rows[0])
	}
}
