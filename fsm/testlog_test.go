package fsm

import (
	"slices"
	"testing"

	"pipelinedht/partition"
)

// testLog applies commands directly to a State, and numbers them.
type testLog struct {
	t testing.TB
	*State
	number map[partition.NodeID]uint64
}

// newTestLog returns the log of a new cluster of node 1, with q partitions.
func newTestLog(t testing.TB, q int) *testLog {
	t.Helper()
	l := &testLog{t: t, State: &State{}, number: make(map[partition.NodeID]uint64)}
	if got := l.apply(header{1, 1, 0}, &bootstrap{
		Cluster:   9,
		Settings:  partition.Settings{Partitions: q, Replicas: 3, Hash: "xxhash64"},
		Timestamp: 3, Name: "n1", Address: "h1:1",
	}); got != 0 {
		t.Fatalf("bootstrap: %v", got)
	}
	return l
}

// cloneMap returns a copy of the current map.
func (l *testLog) cloneMap() *partition.Map {
	m := *l.Map
	m.Peers, m.Rows = slices.Clone(m.Peers), slices.Clone(m.Rows)
	return &m
}

// propose applies the command as the peer's next one, in its current incarnation.
func (l *testLog) propose(id partition.NodeID, c command) Refusal {
	l.t.Helper()
	p, _ := l.Map.Peer(id)
	l.number[id]++
	return l.apply(header{id, p.Incarnation, l.number[id]}, c)
}

// mustPropose is like propose, but fails the test on a refusal.
func (l *testLog) mustPropose(id partition.NodeID, c command) {
	l.t.Helper()
	if got := l.propose(id, c); got != 0 {
		l.t.Fatalf("%T: %v", c, got)
	}
}

// join adds peers, as node 1.
func (l *testLog) join(ids ...partition.NodeID) {
	l.t.Helper()
	for _, id := range ids {
		l.mustPropose(1, joiner(id))
	}
}

func joiner(id partition.NodeID) *AddPeer {
	n := string(rune('0' + id))
	return &AddPeer{ID: id, JoinID: 100 + uint64(id), Timestamp: 5, Name: "n" + n, Address: "h" + n + ":1"}
}

// syncTargets has each primary set its in-sync sets to the target plus itself.
func (l *testLog) syncTargets() {
	l.t.Helper()
	for _, p := range slices.Clone(l.Map.Peers) { // clone, because a leaving peer may be dropped
		var changes []partition.Change
		for i, row := range l.Map.Rows {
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
			l.mustPropose(p.ID, &changeReplicas{changes})
		}
	}
}

func sorted(ids []partition.NodeID) []partition.NodeID {
	ids = slices.Clone(ids)
	slices.Sort(ids)
	return ids
}

func (l *testLog) peerState(id partition.NodeID) partition.PeerState {
	l.t.Helper()
	p, ok := l.Map.Peer(id)
	if !ok {
		l.t.Fatalf("node %d is no peer", id)
	}
	return p.State
}

type ids = []partition.NodeID

// shape is the size of a cluster.
type shape struct {
	partitions int
	nodes      partition.NodeID
}

// newSettledLog returns the log of a cluster at CapacityLevel whose replicas have all reached their targets. Node IDs
// start at 1.
func newSettledLog(t testing.TB, s shape) *testLog {
	l := newTestLog(t, s.partitions)
	l.Map.Level, l.Map.Peers[0].Level = partition.CapacityLevel, partition.CapacityLevel
	for id := partition.NodeID(2); id <= s.nodes; id++ {
		c := joiner(id)
		c.Level = partition.CapacityLevel
		l.mustPropose(1, c)
		l.mustPropose(id, &ImportDone{})
	}
	l.settle()
	return l
}

// settle makes every row's in-sync set its target, and the preferred primary its primary.
func (l *testLog) settle() {
	l.t.Helper()
	l.syncTargets()
	for i := range l.Map.Rows {
		row := l.Map.Rows[i]
		l.mustPropose(row.Primary, &changeReplicas{[]partition.Change{{Partition: partition.ID(i), Epoch: row.Epoch, Primary: row.Target[0], InSync: row.InSync}}})
	}
	l.syncTargets()
}

// setInSync sets a partition's in-sync set, with the first node as primary.
func setInSync(l *testLog, id partition.ID, in ...partition.NodeID) {
	l.t.Helper()
	set := func(by, primary partition.NodeID, in ...partition.NodeID) {
		l.mustPropose(by, &changeReplicas{[]partition.Change{{
			Partition: id, Epoch: l.Map.Rows[id].Epoch, Primary: primary, InSync: sorted(in),
		}}})
	}
	set(1, 1, append(in, 1)...)
	set(in[0], in[0], in...)
	if row := l.Map.Rows[id]; row.Primary != in[0] || !slices.Equal(row.InSync, sorted(in)) {
		l.t.Fatalf("partition %d: %+v", id, row)
	}
}

// busyState returns a state with peers that are importing, down, leaving and gone, and with a barred join.
func busyState(t testing.TB, q int) *State {
	l := newTestLog(t, q)
	l.join(2, 3, 4, 5)
	l.syncTargets()
	l.mustPropose(2, &ImportDone{})
	l.mustPropose(1, &AbortJoin{77})
	l.mustPropose(1, &peerState{4, 1, peerDown})
	l.join(6)
	l.mustPropose(1, &RemovePeer{ID: 6})
	l.mustPropose(1, &RemovePeer{ID: 3})
	l.propose(5, &RemovePeer{ID: 9})
	return l.State
}
