package memory

import "slices"

// Snapshot is the content of a map at one moment. It pins the records that the map overwrites or removes later.
type Snapshot struct {
	m       *Map
	shards  shards
	version uint64
}

// Snapshot returns the map's current content. Close it after use.
func (m *Map) Snapshot() *Snapshot {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := &Snapshot{m: m, shards: m.shards, version: m.version}
	m.open = append(m.open, m.version)
	m.version++
	for i := range m.shards {
		m.shards[i].version = m.version
	}
	return s
}

// Get returns the value of key, which is valid until the snapshot is closed.
func (s *Snapshot) Get(key []byte) (val []byte, found bool) {
	r := s.shards[shardOf(key)].find(key)
	if r == 0 {
		return nil, false
	}
	_, val = s.m.arena.record(r)
	return val, true
}

// Ascend calls f with the keys in [lower, upper) and their values, until f returns false. A nil bound means no bound.
// key and val are valid until the snapshot is closed.
func (s *Snapshot) Ascend(lower, upper []byte, f func(key, val []byte) bool) {
	s.shards.ascend(lower, upper, func(r ref) bool { return f(s.m.arena.record(r)) })
}

// Descend is like Ascend, but visits the keys in descending order.
func (s *Snapshot) Descend(lower, upper []byte, f func(key, val []byte) bool) {
	s.shards.descend(lower, upper, func(r ref) bool { return f(s.m.arena.record(r)) })
}

// Close releases the snapshot. It panics if called twice.
func (s *Snapshot) Close() {
	m := s.m
	m.mu.Lock()
	defer m.mu.Unlock()
	i, open := slices.BinarySearch(m.open, s.version)
	if !open {
		panic("snapshot closed twice")
	}
	m.open = slices.Delete(m.open, i, i+1)
	m.freeRemoved()
}
