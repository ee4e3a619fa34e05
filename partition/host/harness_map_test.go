package host

import (
	"context"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
)

// raftLatency is how long a change of the map takes.
const raftLatency = 2 * time.Millisecond

// sharedMap stands in for Raft. It applies changes to the map one at a time, and every node sees them in that order,
// some later than others.
type sharedMap struct {
	mu      sync.Mutex
	m       *partition.Map
	members map[partition.NodeID]*mapOnNode
}

// mapOnNode is one node's view of the sharedMap. It implements Cluster.
type mapOnNode struct {
	c    *sharedMap
	self partition.NodeID
	inc  partition.Incarnation
	lag  time.Duration // delay until this node sees a new map

	mu      sync.Mutex
	m       *partition.Map
	changed chan struct{}
	cutOff  chan struct{} // closed when the node reaches Raft again; nil while it is connected
}

// newSharedMap creates a cluster of the given peers. The first one has the only replica of every partition.
func newSharedMap(size shape) *sharedMap {
	ids := size.ids()
	m := &partition.Map{
		Cluster:  1,
		Settings: partition.Settings{Partitions: size.partitions, Replicas: size.replicas, Hash: "xxhash64"},
		Version:  1,
		Level:    partition.NewestLevel,
		Rows:     make([]partition.Row, size.partitions),
	}
	for _, id := range ids {
		m.Peers = append(m.Peers, partition.Peer{ID: id, Name: name(id), Level: partition.NewestLevel, UpAt: 1})
	}
	for p := range m.Rows {
		m.Rows[p] = partition.Row{
			Epoch: 1, Term: 1, Primary: ids[0], InSync: ids[:1], Target: ids[:1], MinInSync: 1,
		}
	}
	return &sharedMap{m: m, members: make(map[partition.NodeID]*mapOnNode)}
}

func name(id partition.NodeID) string { return "peer" + string(rune('0'+id)) }

// change publishes the next map.
func (c *sharedMap) change(edit func(m *partition.Map)) partition.RingVersion {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := *c.m
	m.Peers, m.Rows = slices.Clone(m.Peers), slices.Clone(m.Rows)
	m.Version++
	edit(&m)
	c.m = &m
	for _, s := range c.members {
		if s.lag == 0 {
			s.apply(&m)
		} else {
			time.AfterFunc(s.lag, func() { s.apply(&m) })
		}
	}
	return m.Version
}

// latest returns the newest map.
func (c *sharedMap) latest() *partition.Map {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.m
}

// join commits the "peer up" of a starting node, and returns its Cluster.
func (c *sharedMap) join(id partition.NodeID, inc partition.Incarnation, lag time.Duration) *mapOnNode {
	s := &mapOnNode{c: c, self: id, inc: inc, lag: lag, changed: make(chan struct{})}
	c.mu.Lock()
	s.m = c.m
	c.members[id] = s
	c.mu.Unlock()
	c.change(func(m *partition.Map) {
		for i := range m.Peers {
			if p := &m.Peers[i]; p.ID == id && p.Incarnation < inc {
				p.Incarnation, p.UpAt = inc, m.Version
			}
		}
		for p := range m.Rows {
			if row := &m.Rows[p]; row.Primary == id {
				row.Term, row.Epoch = partition.Term(m.Version), partition.Epoch(m.Version)
			}
		}
	})
	return s
}

// leave stops updating a node's map.
func (c *sharedMap) leave(id partition.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.members, id)
}

func (s *mapOnNode) apply(m *partition.Map) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if m.Version > s.m.Version && s.cutOff == nil {
		s.m = m
		close(s.changed)
		s.changed = make(chan struct{})
	}
}

// cut disconnects the node from Raft, or reconnects it.
func (s *mapOnNode) cut(off bool) {
	s.mu.Lock()
	if off && s.cutOff == nil {
		s.cutOff = make(chan struct{})
	} else if !off && s.cutOff != nil {
		close(s.cutOff)
		s.cutOff = nil
	}
	s.mu.Unlock()
	s.apply(s.c.latest())
}

func (s *mapOnNode) Map() *partition.Map {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.m
}

func (s *mapOnNode) WaitFor(ctx context.Context, wanted func(*partition.Map) bool) (*partition.Map, error) {
	for {
		s.mu.Lock()
		m, changed := s.m, s.changed
		s.mu.Unlock()
		if wanted(m) {
			return m, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func (*mapOnNode) Leader() (partition.NodeID, bool) { return 1, true }

// ChangeReplicas applies the valid changes, and returns when this node has seen the result.
func (s *mapOnNode) ChangeReplicas(ctx context.Context, changes []partition.Change) error {
	return s.propose(ctx, func(m *partition.Map) {
		for _, ch := range changes {
			applyChange(m, s.self, ch)
		}
	})
}

// CloseTimestamp raises the closed timestamp, and returns when this node has seen the result.
func (s *mapOnNode) CloseTimestamp(ctx context.Context, stamp partition.Timestamp) error {
	return s.propose(ctx, func(m *partition.Map) { m.Timestamp = max(m.Timestamp, stamp) })
}

func (s *mapOnNode) propose(ctx context.Context, edit func(m *partition.Map)) error {
	s.mu.Lock()
	cutOff := s.cutOff
	s.mu.Unlock()
	if cutOff != nil {
		select {
		case <-cutOff:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	select {
	case <-time.After(raftLatency):
	case <-ctx.Done():
		return ctx.Err()
	}
	version := s.c.change(func(m *partition.Map) {
		if p, ok := m.Peer(s.self); ok && p.Incarnation == s.inc {
			edit(m)
		}
	})
	_, err := s.WaitFor(ctx, func(m *partition.Map) bool { return m.Version >= version })
	return err
}

func applyChange(m *partition.Map, proposer partition.NodeID, ch partition.Change) {
	row := &m.Rows[ch.Partition]
	contains := slices.Contains[[]partition.NodeID]
	switch {
	case row.Epoch != ch.Epoch, !contains(ch.InSync, ch.Primary), !contains(row.InSync, ch.Primary):
		return
	case proposer != row.Primary && (proposer != ch.Primary || contains(ch.InSync, row.Primary)):
		return
	case proposer == row.Primary && !contains(ch.InSync, proposer):
		return
	}
	row.Epoch = partition.Epoch(m.Version)
	if row.Primary != ch.Primary || ch.NewTerm {
		row.Term = partition.Term(m.Version)
	}
	row.Primary, row.InSync = ch.Primary, ch.InSync
	row.MinInSync = minInSync(m, row)
}

// minInSync returns the row's minimum in-sync set: half of the wanted replicas, once the set has been that large.
func minInSync(m *partition.Map, row *partition.Row) int {
	want := (m.WantedReplicas() + 1) / 2
	if len(row.InSync) >= want {
		return want
	}
	return min(row.MinInSync, want)
}

// add adds peers.
func (c *sharedMap) add(ids ...partition.NodeID) {
	c.change(func(m *partition.Map) {
		for _, id := range ids {
			m.Peers = append(m.Peers, partition.Peer{ID: id, Name: name(id), UpAt: m.Version})
		}
	})
}

// place sets the target of each partition, the preferred primary first.
func (c *sharedMap) place(target func(p int) []partition.NodeID) {
	c.change(func(m *partition.Map) {
		for p := range m.Rows {
			m.Rows[p].Target = target(p)
			m.Rows[p].MinInSync = minInSync(m, &m.Rows[p])
		}
	})
}

// markDown marks nodes as down, as the Raft leader would. An in-sync set needs this confirmation to shrink to one
// replica.
func (c *sharedMap) markDown(ids ...partition.NodeID) {
	c.change(func(m *partition.Map) {
		for i := range m.Peers {
			if slices.Contains(ids, m.Peers[i].ID) {
				m.Peers[i].State = partition.Down
			}
		}
	})
}
