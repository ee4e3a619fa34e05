package fsm

import (
	"reflect"
	"slices"
	"testing"

	"pipelinedht/partition"
)

// log applies commands to a state under numbers that rise.
type log struct {
	t testing.TB
	*State
	number map[partition.NodeID]uint64
}

// first returns the log of a new cluster of node 1, with q partitions.
func first(t testing.TB, q int) *log {
	t.Helper()
	l := &log{t: t, State: &State{}, number: make(map[partition.NodeID]uint64)}
	if got := l.apply(header{1, 1, 0}, &bootstrap{
		Cluster:  9,
		Settings: partition.Settings{Partitions: q, Replicas: 3, Hash: "xxhash64"},
		Stamp:    3, Name: "n1", Address: "h1:1",
	}); got != 0 {
		t.Fatalf("bootstrap: %v", got)
	}
	return l
}

// copy returns the map as it is now.
func (l *log) copy() *partition.Map {
	m := *l.Map
	m.Peers, m.Table = slices.Clone(m.Peers), slices.Clone(m.Table)
	return &m
}

// by applies the command as the peer's next one, in its present incarnation.
func (l *log) by(id partition.NodeID, c command) Refusal {
	l.t.Helper()
	p, _ := l.Map.Peer(id)
	l.number[id]++
	return l.apply(header{id, p.Incarnation, l.number[id]}, c)
}

// must is by, for what has to succeed.
func (l *log) must(id partition.NodeID, c command) {
	l.t.Helper()
	if got := l.by(id, c); got != 0 {
		l.t.Fatalf("%T: %v", c, got)
	}
}

// join adds peers, as node 1.
func (l *log) join(ids ...partition.NodeID) {
	l.t.Helper()
	for _, id := range ids {
		l.must(1, joiner(id))
	}
}

func joiner(id partition.NodeID) *AddPeer {
	n := string(rune('0' + id))
	return &AddPeer{ID: id, JoinID: 100 + uint64(id), Stamp: 5, Name: "n" + n, Address: "h" + n + ":1"}
}

// fill gives every row its target as in-sync set, by the primary's own word.
func (l *log) fill() {
	l.t.Helper()
	for _, p := range slices.Clone(l.Map.Peers) { // a leaving one may be dropped
		var changes []partition.Change
		for i, row := range l.Map.Table {
			if row.Primary != p.ID || slices.Equal(row.InSync, sorted(row.Target)) {
				continue
			}
			in := sorted(row.Target)
			if !slices.Contains(in, row.Primary) {
				in = sorted(append(in, row.Primary))
			}
			changes = append(changes, partition.Change{Partition: partition.ID(i), Epoch: row.Epoch, Primary: row.Primary, InSync: in})
		}
		if l.Map.HasPeer(p.ID) {
			l.must(p.ID, &changeCopies{changes})
		}
	}
}

func sorted(ids []partition.NodeID) []partition.NodeID {
	ids = slices.Clone(ids)
	slices.Sort(ids)
	return ids
}

func (l *log) state(id partition.NodeID) partition.PeerState {
	l.t.Helper()
	p, ok := l.Map.Peer(id)
	if !ok {
		l.t.Fatalf("node %d is no peer", id)
	}
	return p.State
}

func TestTheFirstNodeHasEverythingAlone(t *testing.T) {
	l := first(t, 4)
	want := &partition.Map{
		Cluster:  9,
		Settings: partition.Settings{Partitions: 4, Replicas: 3, Hash: "xxhash64"},
		Version:  1,
		Stamp:    3,
		Peers:    []partition.Peer{{ID: 1, Name: "n1", Address: "h1:1", Incarnation: 1, UpAt: 1}},
	}
	for range 4 {
		want.Table = append(want.Table, partition.Row{
			Epoch: 1, Term: 1, Primary: 1, InSync: []partition.NodeID{1}, Target: []partition.NodeID{1}, MinInSync: 1,
		})
	}
	if !reflect.DeepEqual(l.Map, want) {
		t.Fatalf("got %+v\nwant %+v", l.Map, want)
	}
	if got := l.apply(header{1, 1, 1}, &bootstrap{Cluster: 1, Settings: want.Settings, Name: "x", Address: "y"}); got != ErrVoid || l.Map.Cluster != 9 {
		t.Fatalf("a second bootstrap: %v, cluster %v", got, l.Map.Cluster)
	}
}

func TestNothingIsAppliedBeforeTheBootstrap(t *testing.T) {
	l := &log{t: t, State: &State{}}
	if got := l.apply(header{1, 1, 1}, joiner(2)); got != ErrUnknownPeer || l.Map != nil {
		t.Fatalf("got %v, map %v", got, l.Map)
	}
	bad := &bootstrap{Cluster: 9, Settings: partition.Settings{Partitions: 0, Replicas: 3, Hash: "xxhash64"}, Name: "a", Address: "b"}
	if got := l.apply(header{1, 1, 0}, bad); got != ErrInvalid || l.Map != nil {
		t.Fatalf("bootstrap without partitions: %v, map %v", got, l.Map)
	}
}

func TestCommandsAreNumberedByTheirProposer(t *testing.T) {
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
			l := first(t, 4)
			l.number[1] = 6
			l.join(2)
			was := l.Map.Version
			if got := l.apply(c.h, c.c); got != c.want {
				t.Fatalf("got %v, want %v", got, c.want)
			}
			wantVersion := was
			if c.want == 0 {
				wantVersion++
			}
			if l.Map.Version != wantVersion {
				t.Fatalf("ring version %d, want %d", l.Map.Version, wantVersion)
			}
		})
	}
}

func TestARefusedCommandIsRemembered(t *testing.T) {
	l := first(t, 4)
	before := l.copy()
	if got := l.by(1, &RemovePeer{1}); got != ErrLastPeer {
		t.Fatalf("got %v", got)
	}
	if l.Map.Version != before.Version {
		t.Fatal("the map was changed")
	}
	if p, _ := l.Last[1], true; p.Result != ErrLastPeer || p.Number != 1 {
		t.Fatalf("progress %+v", p)
	}
	if got := l.apply(header{1, 1, 1}, joiner(2)); got != ErrVoid {
		t.Fatalf("its number used again: %v", got)
	}
}

type ids = []partition.NodeID

// threeCopies returns a log with one partition, primary 1, in sync {1 2 3}, and peers 4, and 5 that leaves
// with a copy of another partition.
func threeCopies(t *testing.T) *log {
	l := first(t, 2)
	l.join(2, 3, 4, 5)
	for i, in := range []ids{{1, 2, 3}, {1, 5}} {
		l.must(1, &changeCopies{[]partition.Change{{Partition: partition.ID(i), Epoch: 1, Primary: 1, InSync: in}}})
	}
	l.must(1, &RemovePeer{5})
	return l
}

func TestChangeCopiesIsJudged(t *testing.T) {
	cases := []struct {
		name string
		by   partition.NodeID
		c    partition.Change
		ok   bool
	}{
		{"the primary shrinks", 1, partition.Change{Primary: 1, InSync: ids{1, 3}}, true},
		{"the primary grows", 1, partition.Change{Primary: 1, InSync: ids{1, 2, 3, 4}}, true},
		{"the primary swaps", 1, partition.Change{Primary: 1, InSync: ids{1, 4}}, true},
		{"the primary hands over and stays", 1, partition.Change{Primary: 2, InSync: ids{1, 2, 3}}, true},
		{"the primary hands over and shrinks", 1, partition.Change{Primary: 2, InSync: ids{1, 2}}, true},
		{"the primary hands over and grows", 1, partition.Change{Primary: 2, InSync: ids{1, 2, 3, 4}}, true},
		{"the primary begins a new term", 1, partition.Change{Primary: 1, InSync: ids{1, 2, 3}, NewTerm: true}, true},
		{"a backup takes over", 2, partition.Change{Primary: 2, InSync: ids{2, 3}}, true},
		{"a backup takes over alone", 3, partition.Change{Primary: 3, InSync: ids{3}}, true},

		{"nothing in sync", 1, partition.Change{Primary: 1}, false},
		{"out of order", 1, partition.Change{Primary: 1, InSync: ids{2, 1}}, false},
		{"one twice", 1, partition.Change{Primary: 1, InSync: ids{1, 1, 2}}, false},
		{"a primary that is not in the set", 1, partition.Change{Primary: 1, InSync: ids{2, 3}}, false},
		{"somebody who is no peer", 1, partition.Change{Primary: 1, InSync: ids{1, 9}}, false},
		{"a peer that leaves, added", 1, partition.Change{Primary: 1, InSync: ids{1, 5}}, false},
		{"the primary hands over and goes", 1, partition.Change{Primary: 2, InSync: ids{2, 3}}, false},
		{"handing over to one that was not in sync", 1, partition.Change{Primary: 4, InSync: ids{1, 4}}, false},
		{"a backup that keeps the primary", 2, partition.Change{Primary: 2, InSync: ids{1, 2, 3}}, false},
		{"a backup that grows", 2, partition.Change{Primary: 2, InSync: ids{2, 3, 4}}, false},
		{"a backup that names another", 2, partition.Change{Primary: 3, InSync: ids{2, 3}}, false},
		{"a backup that drops another, not itself", 2, partition.Change{Primary: 1, InSync: ids{1, 2}}, false},
		{"a peer without a copy", 4, partition.Change{Primary: 4, InSync: ids{4}}, false},
		{"a peer without a copy, for one that has", 4, partition.Change{Primary: 2, InSync: ids{2, 3}}, false},
		{"an old epoch", 1, partition.Change{Epoch: 1, Primary: 1, InSync: ids{1, 3}}, false},
		{"a partition beyond the last", 1, partition.Change{Partition: 2, Primary: 1, InSync: ids{1, 3}}, false},
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			l := threeCopies(t)
			before := l.copy()
			if c.c.Epoch == 0 {
				c.c.Epoch = before.Table[0].Epoch
			}
			l.must(c.by, &changeCopies{[]partition.Change{c.c}})
			if !c.ok {
				if l.Map.Version != before.Version {
					t.Fatalf("was carried out: %+v", l.Map.Table[0])
				}
				return
			}
			was, row, v := before.Table[0], l.Map.Table[0], l.Map.Version
			wantTerm := was.Term
			if c.c.NewTerm || c.c.Primary != was.Primary {
				wantTerm = partition.Term(v)
			}
			if row.Primary != c.c.Primary || !slices.Equal(row.InSync, c.c.InSync) ||
				row.Epoch != partition.Epoch(v) || row.Term != wantTerm || v != before.Version+1 {
				t.Fatalf("got %+v at version %d", row, v)
			}
		})
	}
}

func TestEachChangeSucceedsOrFailsAlone(t *testing.T) {
	l := first(t, 4)
	l.join(2)
	both := ids{1, 2}
	l.must(1, &changeCopies{[]partition.Change{
		{Partition: 0, Epoch: 1, Primary: 1, InSync: both},
		{Partition: 1, Epoch: 7, Primary: 1, InSync: both},
		{Partition: 2, Epoch: 1, Primary: 1, InSync: both},
		{Partition: 2, Epoch: 1, Primary: 1, InSync: ids{1}}, // the one before has moved the epoch
		{Partition: 3, Epoch: 1, Primary: 1, InSync: ids{1}}, // nothing new
	}})
	want := []partition.Epoch{3, 1, 3, 1}
	for i, row := range l.Map.Table {
		if row.Epoch != want[i] {
			t.Errorf("partition %d: epoch %d, want %d", i, row.Epoch, want[i])
		}
	}
	before := l.copy()
	l.must(1, &changeCopies{[]partition.Change{{Partition: 3, Epoch: 1, Primary: 1, InSync: ids{1}}}})
	if l.Map.Version != before.Version {
		t.Error("a change to what is gave a new map")
	}
}

func TestTheMinimumRisesWithTheChangeThatFillsTheRow(t *testing.T) {
	l := first(t, 1)
	l.join(2, 3)
	set := func(in ...partition.NodeID) int {
		l.must(1, &changeCopies{[]partition.Change{{Epoch: l.Map.Table[0].Epoch, Primary: 1, InSync: in}}})
		return l.Map.Table[0].MinInSync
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
	l.must(1, &RemovePeer{3})
	if got := l.Map.Table[0].MinInSync; got != 1 {
		t.Fatalf("with two peers wanted the minimum is %d", got)
	}
	l.join(4)
	if got := l.Map.Table[0].MinInSync; got != 1 {
		t.Fatalf("a peer joined and the minimum is %d", got)
	}
}

func TestTooManyChangesAreRefused(t *testing.T) {
	l := first(t, 1)
	if got := l.by(1, &changeCopies{make([]partition.Change, maxChanges+1)}); got != ErrInvalid {
		t.Fatalf("got %v", got)
	}
}
