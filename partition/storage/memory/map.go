// Package memory keeps ordered maps of byte strings outside Go's heap.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// On the heap, ten million records would be ten million objects for the garbage collector to walk, and the runtime
// would hold as much memory again in reserve.
//
//	Map       10 shards, chosen by the first byte of the key
//	shard     copy-on-write B+tree; its nodes are on Go's heap, one for about 40 records
//	Arena     slab allocator on mapped memory, shared by many maps; holds the records, key and value together
//	Snapshot  shares the tree nodes with its map, which from then on copies a node before it modifies it
//
// Deletes leave chunks of the Arena nearly empty. Arena.MarkSparse and Map.Defragment release their memory.
//
// The package does not know what the bytes mean.
//
// Concurrency: any number of goroutines may read a Map and take snapshots of it. Changes are made between Lock and
// Unlock, and readers see them atomically.
package memory

import (
	"io"
	"slices"
	"sync"
)

// Map is an ordered map. Create one with New.
type Map struct {
	arena *Arena

	mu     sync.RWMutex // guards the following
	shards shards
	// version is incremented by each Snapshot. Nodes and records with the current version are in no snapshot.
	version uint64
	open    []uint64  // versions of the open snapshots, ascending
	removed []removed // ascending by version
}

// removed is a record, or a whole tree, that has left the map but is not freed yet. A snapshot with a lower version may
// still refer to it.
type removed struct {
	record  ref
	tree    *node // if not nil, record is unused
	version uint64
}

// New returns an empty map with its records in a.
func New(a *Arena) *Map {
	m := &Map{arena: a}
	for i := range m.shards {
		m.shards[i].arena = a
	}
	return m
}

// shards holds the trees of a map in key order: one for keys whose first byte is 0, one for 1, and so on, and the last
// for all remaining keys. The store's keys start with their kind. In a single tree, the upper nodes' abbreviated keys
// could not distinguish keys of the same kind, and writes would take 4 to 8 % longer.
type shards [10]tree

// shardOf returns the index of a key's tree. It is monotonic in the key.
func shardOf(key []byte) int {
	if len(key) == 0 {
		return 0
	}
	return min(int(key[0]), len(shards{})-1)
}

// between returns the trees that may have keys in [lower, upper). A nil bound means no bound.
func (s *shards) between(lower, upper []byte) []tree {
	first, last := shardOf(lower), len(s)-1
	if upper != nil {
		last = shardOf(upper)
	}
	return s[first:max(first, last+1)]
}

// ascend calls f with the records in [lower, upper), until f returns false.
func (s *shards) ascend(lower, upper []byte, f func(ref) bool) {
	trees := s.between(lower, upper)
	for i := range trees {
		if !trees[i].ascend(trees[i].root, lower, upper, f) {
			return
		}
	}
}

func (s *shards) descend(lower, upper []byte, f func(ref) bool) {
	trees := s.between(lower, upper)
	for i := range slices.Backward(trees) {
		if !trees[i].descend(trees[i].root, lower, upper, f) {
			return
		}
	}
}

// Lock starts a series of changes, and blocks readers until Unlock.
func (m *Map) Lock() { m.mu.Lock() }

// Unlock makes the changes visible.
func (m *Map) Unlock() { m.mu.Unlock() }

// Set sets key to the concatenation of val, and copies both. The map must be locked. An error means that the machine
// is out of memory, or that the key has 1 MiB or more; nothing is changed then.
func (m *Map) Set(key []byte, val ...[]byte) error {
	r, err := m.arena.put(key, val, m.version)
	if err != nil {
		return err
	}
	if old := m.shards[shardOf(key)].put(key, r); old != 0 {
		m.remove(old)
	}
	return nil
}

// Delete removes key, if it exists. The map must be locked.
func (m *Map) Delete(key []byte) {
	if t := &m.shards[shardOf(key)]; t.find(key) != 0 {
		m.remove(t.remove(key))
	}
}

// DeleteRange removes the keys in [lower, upper). A nil bound means no bound. The map must be locked. Removing all keys
// of a large shard is instant, because its records are freed in the background (see Arena.freeTree).
func (m *Map) DeleteRange(lower, upper []byte) {
	trees := m.shards.between(lower, upper)
	for i := range trees {
		t := &trees[i]
		if t.root != nil && t.root.children != nil && t.allBetween(lower, upper) {
			m.removed = append(m.removed, removed{tree: t.root, version: m.version})
			t.root = nil
			t.records = 0
			t.bytes = 0
			continue
		}

		var refs []ref
		t.ascend(t.root, lower, upper, func(r ref) bool {
			refs = append(refs, r)
			return true
		})
		for _, r := range refs {
			m.remove(t.remove(m.arena.key(r)))
		}
	}
	m.freeRemoved()
}

// ClearWithArena removes all keys and releases the whole arena, without visiting a record. The map must be locked, and
// must be the only one in its arena. No snapshot and no value from Get may be open.
func (m *Map) ClearWithArena() {
	for i := range m.shards {
		m.shards[i] = tree{arena: m.arena, version: m.version}
	}
	m.arena.reset()
}

// remove frees a record that has left its tree, now or once no snapshot refers to it.
func (m *Map) remove(r ref) {
	if len(m.open) == 0 || m.arena.version(r) == m.version {
		m.arena.free(r)
		return
	}
	m.removed = append(m.removed, removed{record: r, version: m.version})
}

// freeRemoved frees the removed records that are in no open snapshot.
func (m *Map) freeRemoved() {
	n := 0
	for ; n < len(m.removed) && (len(m.open) == 0 || m.removed[n].version <= m.open[0]); n++ {
		if r := m.removed[n]; r.tree != nil {
			m.arena.freeTree(r.tree)
		} else {
			m.arena.free(r.record)
		}
	}

	m.removed = slices.Delete(m.removed, 0, n)
	if len(m.removed) == 0 {
		m.removed = nil // release the backing array, which may be large
	}
}

// Empty reports whether the map has no keys. The map must be locked.
func (m *Map) Empty() bool {
	return !slices.ContainsFunc(m.shards[:], func(t tree) bool { return t.root != nil })
}

// HasKeys reports whether any key starts with the given byte, which must be below 8. The map must be locked.
func (m *Map) HasKeys(first byte) bool { return m.shards[first].root != nil }

// Peek returns the value of key without copying it, or nil if there is no such key. The map must be locked, and the value
// is valid until the next change.
func (m *Map) Peek(key []byte) []byte {
	r := m.shards[shardOf(key)].find(key)
	if r == 0 {
		return nil
	}
	_, val := m.arena.record(r)
	return val
}

// Size returns the number of keys that start with the given byte, which must be below 8, and the total size of these
// keys and their values.
func (m *Map) Size(first byte) (records, bytes int64) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	return m.shards[first].records, m.shards[first].bytes
}

// Get returns the value of key, which is valid until closer is closed. If there is no such key, closer is
// nil.
func (m *Map) Get(key []byte) (val []byte, closer io.Closer) {
	m.mu.RLock()
	defer m.mu.RUnlock()
	r := m.shards[shardOf(key)].find(key)
	if r == 0 {
		return nil, nil
	}
	return m.arena.lend(r)
}

// scanBatch is how many records Ascend and Descend copy at a time.
const scanBatch = 32

// Ascend is like Snapshot.Ascend, but takes no snapshot, because each snapshot forces writers to copy tree nodes. Use
// it for frequent short scans of small records. It may or may not see concurrent changes. f runs without the lock, and
// its arguments are valid only during the call.
func (m *Map) Ascend(lower, upper []byte, f func(key, val []byte) bool) {
	m.scan(lower, upper, false, f)
}

// Descend is like Ascend, but visits the keys in descending order.
func (m *Map) Descend(lower, upper []byte, f func(key, val []byte) bool) {
	m.scan(lower, upper, true, f)
}

func (m *Map) scan(lower, upper []byte, descending bool, f func(key, val []byte) bool) {
	buf := make([]byte, 0, 1<<10)
	for {
		var batch [scanBatch]struct{ key, val []byte }
		n := 0
		add := func(r ref) bool {
			key, val := m.arena.record(r)
			start := len(buf)
			buf = append(append(buf, key...), val...)
			batch[n].key = buf[start : start+len(key)]
			batch[n].val = buf[start+len(key):]
			n++
			return n < len(batch)
		}

		m.mu.RLock()
		if descending {
			m.shards.descend(lower, upper, add)
		} else {
			m.shards.ascend(lower, upper, add)
		}
		m.mu.RUnlock()

		for _, record := range batch[:n] {
			if !f(record.key, record.val) {
				return
			}
		}

		if n < len(batch) {
			return
		}
		last := slices.Clone(batch[n-1].key)
		if descending {
			upper = last
		} else {
			lower = append(last, 0)
		}
		buf = buf[:0]
	}
}
