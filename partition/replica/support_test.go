package replica

import (
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

const start = health.Instant(100 * time.Second)

const tick = 50 * time.Millisecond

// onePartition is a map of one partition in term 10, at ring version 10.
func onePartition(target ...partition.NodeID) *partition.Map {
	m := &partition.Map{Version: 10, Settings: partition.Settings{Partitions: 1, Replicas: 3}}
	for _, id := range target {
		m.Peers = append(m.Peers, partition.Peer{ID: id, Incarnation: 1, UpAt: 9})
	}
	m.Table = []partition.Row{{
		Epoch: 10, Term: 10, Primary: target[0], InSync: target[:1], Target: target, MinInSync: 1,
	}}
	return m
}

// inSync is onePartition with all of the target in sync.
func inSync(target ...partition.NodeID) *partition.Map {
	m := onePartition(target...)
	m.Table[0].InSync = m.Table[0].Target
	return m
}

// served returns node 1 as primary of its only partition. It serves, with the leases of the others.
func served(m *partition.Map) *Node {
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	for _, id := range m.Table[0].InSync[1:] {
		n.Receive(id, 1, &Report{Term: 10}, start)
		n.Receive(id, 1, &LeaseGrant{Version: 10, Sent: start, Taken: 9}, start)
	}
	return n
}

func putOp(counter uint64) *partition.Op {
	return &partition.Op{
		ID:   partition.OpID{Node: 7, Incarnation: 1, Counter: counter},
		Term: 10, Attempt: 1, Kind: partition.OpPut, Key: []byte("k"),
	}
}

// filler writes to partition 0 of a node that is its only copy.
type filler struct {
	*testing.T
	n       *Node
	written uint64
}

// write makes entries, and returns up to where the log was cut meanwhile; 0: nowhere.
func (f *filler) write(entries int, now health.Instant) (trimmed partition.Seq) {
	f.Helper()
	for range entries {
		f.written++
		op := &partition.Op{
			ID: partition.OpID{Node: 1, Incarnation: 1, Counter: f.written}, Attempt: 1,
			MadeAfter: f.n.copies[0].log.Commit, Term: 10, Kind: partition.OpPut, Key: []byte("k"),
		}
		if accepted, _, err := f.n.Propose(Ticket(f.written), op, Seen{}, now, 1000); !accepted {
			f.Fatal(err)
		}
		writes := f.n.Writes(0)
		trimmed = max(trimmed, writes[0].Trim)
		f.n.Stored(writes, now)
	}
	return trimmed
}

// peaceful is a world without faults and without zones.
func peaceful(seed uint64) *world {
	w := newWorld(seed)
	w.faulty, w.calm, w.chunkTime = faults{}, true, 0
	for i := range w.nodes {
		w.authority.latest().Peers[i].Zone = ""
	}
	return w
}

// until lets time pass until done returns true, a minute at most.
func (w *world) until(t *testing.T, what string, done func() bool) {
	t.Helper()
	for end := w.now + time.Minute; !done(); {
		if err := w.runUntil(w.now + 10*time.Millisecond); err != nil {
			t.Fatal(err)
		}
		if w.now > end {
			w.describe(t.Logf)
			t.Fatalf("not %s within a minute", what)
		}
	}
}

// settled reports whether all nodes have the latest map, and every partition is settled and served.
func (w *world) settled() bool {
	m := w.authority.latest()
	for _, n := range w.nodes {
		if n.core == nil || n.core.m == nil || n.core.m.Version != m.Version || !n.core.up {
			return false
		}
	}
	for i := range m.Table {
		if c := w.node(m.Table[i].Primary).core.copy(partition.ID(i)); !m.Table[i].Settled() || c.primary == nil || c.primary.phase != serving {
			return false
		}
	}
	return true
}
