package fsm

import (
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

type ids = []partition.NodeID

// settled returns the log of a cluster at CapacityLevel with nodes 1 to n, in which all replicas are in place.
func settled(t testing.TB, q int, n partition.NodeID) *log {
	l := first(t, q)
	l.Map.Level, l.Map.Peers[0].Level = partition.CapacityLevel, partition.CapacityLevel
	for id := partition.NodeID(2); id <= n; id++ {
		c := joiner(id)
		c.Level = partition.CapacityLevel
		l.must(1, c)
		l.must(id, &ImportDone{})
	}
	l.settle()
	return l
}

// settle makes every row's in-sync set its target, and the preferred primary its primary.
func (l *log) settle() {
	l.t.Helper()
	l.fill()
	for i := range l.Map.Table {
		row := l.Map.Table[i]
		l.must(row.Primary, &changeCopies{[]partition.Change{{Partition: partition.ID(i), Epoch: row.Epoch, Primary: row.Target[0], InSync: row.InSync}}})
	}
	l.fill()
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

// busy returns a state that has something of everything.
func busy(t testing.TB, q int) *State {
	l := first(t, q)
	l.join(2, 3, 4, 5)
	l.fill()
	l.must(2, &ImportDone{})
	l.must(1, &AbortJoin{77})
	l.must(1, &peerState{4, 1, peerDown})
	l.join(6)
	l.must(1, &RemovePeer{6})
	l.must(1, &RemovePeer{3})
	l.by(5, &RemovePeer{9})
	return l.State
}
