package replica

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

const start = health.Instant(100 * time.Second)

const tick = 50 * time.Millisecond

// onePartition is a map of one partition in term 10, at ring version 10.
func onePartition(target ...partition.NodeID) *partition.Map {
	m := &partition.Map{Version: 10, Level: partition.NewestLevel, Settings: partition.Settings{Partitions: 1, Replicas: 3}}
	for _, id := range target {
		m.Peers = append(m.Peers, partition.Peer{ID: id, Incarnation: 1, UpAt: 9})
	}
	m.Rows = []partition.Row{{
		Epoch: 10, Term: 10, Primary: target[0], InSync: target[:1], Target: target, MinInSync: 1,
	}}
	return m
}

// inSync is onePartition with all of the target in sync.
func inSync(target ...partition.NodeID) *partition.Map {
	m := onePartition(target...)
	m.Rows[0].InSync = m.Rows[0].Target
	return m
}

// newServingPrimary returns node 1 as the serving primary of m's only partition, with leases from all followers.
func newServingPrimary(m *partition.Map) *Node {
	n := New(DefaultConfig(1, 1), nil, start)
	n.SetMap(m, start)
	for _, id := range m.Rows[0].InSync[1:] {
		n.Receive(id, 1, &Report{Term: 10}, start)
		n.Receive(id, 1, &LeaseGrant{Version: 10, Sent: start, MinVersion: 9}, start)
	}
	return n
}

func putOp(counter uint64) *partition.Op {
	return &partition.Op{
		ID:   partition.OpID{Node: 7, Incarnation: 1, Counter: counter},
		Term: 10, Attempt: 1, Kind: partition.OpPut, Key: []byte("k"),
	}
}

// filler writes to partition 0 of a node that is its only replica.
type filler struct {
	*testing.T
	n       *Node
	written uint64
}

// write commits the given number of entries, and returns the last sequence that was trimmed meanwhile, or 0.
func (f *filler) write(entries int, now health.Instant) (trimmed partition.Seq) {
	f.Helper()
	for range entries {
		f.written++
		op := &partition.Op{
			ID: partition.OpID{Node: 1, Incarnation: 1, Counter: f.written}, Attempt: 1,
			MadeAfter: f.n.replicas[0].log.Commit, Term: 10, Kind: partition.OpPut, Key: []byte("k"),
		}
		if accepted, _, err := f.n.Propose(Ticket(f.written), op, Lookup{}, now, 1000); !accepted {
			f.Fatal(err)
		}
		writes := f.n.Writes(0)
		trimmed = max(trimmed, writes[0].Trim)
		f.n.Stored(writes, now)
	}
	return trimmed
}

// newSuccessorPrimary returns a new primary whose log has entries 151 to 400 from an earlier term.
func newSuccessorPrimary() *Node {
	had := partition.Position{
		Last: partition.EntryID{Term: 5, Seq: 400}, LogStart: 151,
		Terms: []partition.TermStart{{Term: 5, First: 1}}, Commit: 400,
	}
	n := New(DefaultConfig(1, 1), map[partition.ID]partition.Position{0: had}, start)
	n.SetMap(onePartition(1), start)
	loadNoIntents(n)
	return n
}

// loadNoIntents completes the recovery of a primary whose store has no intents.
func loadNoIntents(n *Node) {
	for _, job := range n.Ready().Jobs {
		if job.Kind == JobIntents {
			n.JobDone(job, JobResult{}, n.now)
		}
	}
}

// nextMap returns the successor of n's map, with a new epoch for the partition and edit applied to its row.
func nextMap(n *Node, edit func(row *partition.Row)) *partition.Map {
	m := *n.m
	m.Version++
	m.Rows = slices.Clone(m.Rows)
	m.Rows[0].Epoch = partition.Epoch(m.Version)
	edit(&m.Rows[0])
	return &m
}

// hasMessage reports whether one of the messages is an M.
func hasMessage[M Message](messages []Outbound) bool {
	return slices.ContainsFunc(messages, func(out Outbound) bool {
		_, ok := out.Message.(M)
		return ok
	})
}

// othersSilent returns the map in which the Raft leader has marked all peers except node 1 as silent. An in-sync set needs
// this confirmation to shrink to one replica.
func othersSilent(m *partition.Map) *partition.Map {
	next := *m
	next.Version++
	next.Peers = slices.Clone(m.Peers)
	for i := range next.Peers {
		next.Peers[i].MarkedDown = next.Peers[i].ID != 1
	}
	return &next
}
