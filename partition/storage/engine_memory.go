package storage

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"

	"pipelinedht/partition/storage/memory"
)

// memoryEngine is the engine of a store without a directory. It has an ordered map for each slot, whose keys omit the
// slot prefix.
type memoryEngine struct {
	arena memory.Arena
	limit uint64 // capacity in bytes; math.MaxUint64 if there is no limit

	// The key index has an arena to itself, so that dropping it frees all its memory at once.
	index      *memory.Map
	indexArena memory.Arena

	mu   sync.RWMutex // guards maps
	maps map[Slot]*memory.Map

	// checksAfterDrop is how many more calls of reclaim look for the memory of a dropped replica; none if 0 or less.
	checksAfterDrop atomic.Int64

	applyMu   sync.Mutex // held by apply; guards the following
	changed   map[Slot]*memory.Map
	expiryKey []byte // scratch buffer
}

// maxChecksAfterDrop allows for a dropped replica's records being freed in the background, which takes some seconds.
const maxChecksAfterDrop = 15

func newMemoryEngine(limit int64) *memoryEngine {
	if limit == 0 {
		limit = -1
	}
	e := &memoryEngine{limit: uint64(limit), maps: make(map[Slot]*memory.Map), changed: make(map[Slot]*memory.Map)}
	e.index = memory.New(&e.indexArena)
	return e
}

// slot returns the map of a slot, or nil if the slot is empty.
func (e *memoryEngine) slot(s Slot) *memory.Map {
	e.mu.RLock()
	defer e.mu.RUnlock()
	return e.maps[s]
}

func (e *memoryEngine) get(key []byte) (val []byte, closer io.Closer, found bool, err error) {
	if m := e.slot(slotOf(key)); m != nil {
		val, closer = m.Get(key[slotLen:])
		if closer != nil {
			return val, closer, true, nil
		}
	}
	return nil, noCloser{}, false, nil
}

func (e *memoryEngine) scan(lower, upper []byte, order Order, f func(k, v []byte) (more bool, err error)) error {
	if isIndexEntry(lower) {
		return scanMap(e.index, lower, upper, order, f)
	}
	from, closer := e.view(slotOf(lower))
	defer closer.Close()
	return from.scan(lower, upper, order, f)
}

func (e *memoryEngine) view(s Slot) (source, io.Closer) {
	m := e.slot(s)
	if m == nil {
		m = memory.New(&e.arena) // the slot is empty
	}
	snap := slotSnapshot{s, m.Snapshot()}
	return snap, snap
}

func (e *memoryEngine) newBatch() *pebble.Batch { return new(pebble.Batch) }

func (e *memoryEngine) apply(b *pebble.Batch, large [][]byte, _ bool) error {
	e.applyMu.Lock()
	defer e.applyMu.Unlock()
	defer e.unlockChanged()

	var m *memory.Map
	last := ^Slot(0)
	for r := b.Reader(); len(r) > 0; {
		kind, key, val, ok, err := r.Next()
		if err != nil || !ok {
			return fmt.Errorf("cannot read a batch: %w", err)
		}
		if s := slotOf(key); s != last {
			m = e.lock(key)
			last = s
		}

		if key[slotLen] == kindData && slotOf(key) != nodeSlot {
			e.deleteOldExpiry(m, key)
		}

		key = key[slotLen:]
		switch kind {
		case pebble.InternalKeyKindSet:
			if err := m.Set(key, val); err != nil {
				return err
			}
		case pebble.InternalKeyKindMerge:
			if err := m.Set(key, val, large[0]); err != nil {
				return err
			}
			large = large[1:]
		case pebble.InternalKeyKindDelete, pebble.InternalKeyKindDeleteSized:
			m.Delete(key)
		case pebble.InternalKeyKindRangeDelete:
			if m == e.index { // the only range delete on the key index drops the whole index
				m.ClearWithArena()
			} else {
				m.DeleteRange(key, val[slotLen:])
			}
		default:
			return fmt.Errorf("a batch contains an unsupported operation of kind %s", kind)
		}
	}
	return nil
}

// deleteOldExpiry deletes the expiry index entry of a record that is about to be overwritten or deleted. If the new record
// expires, its entry follows later in the batch.
//
// A plain put does not know which expiry it replaces. On disk, finding out would cost a read, so the stale entry stays
// until its time has passed. In memory the lookup is cheap, and stale entries could fill the store.
func (e *memoryEngine) deleteOldExpiry(m *memory.Map, recordKey []byte) {
	if !m.HasKeys(kindExpiries) {
		return
	}

	expires := expiryOf(m.Peek(recordKey[slotLen:]))
	if expires != 0 {
		e.expiryKey = appendExpiryKey(e.expiryKey[:0], slotOf(recordKey), expires, recordKey[prefixLen:])
		m.Delete(e.expiryKey[slotLen:])
	}
}

// lock returns the map for a key, creating it if necessary. The map stays locked until unlockChanged, so that readers
// see the batch atomically.
func (e *memoryEngine) lock(key []byte) *memory.Map {
	s := slotOf(key)
	if m := e.changed[s]; m != nil {
		return m
	}

	e.mu.Lock()
	m := e.maps[s]
	if isIndexEntry(key) {
		m = e.index
	} else if m == nil {
		m = memory.New(&e.arena)
		e.maps[s] = m
	}
	e.mu.Unlock()

	m.Lock()
	e.changed[s] = m
	return m
}

// unlockChanged unlocks the maps that a batch has changed, and removes those that have become empty.
func (e *memoryEngine) unlockChanged() {
	for s, m := range e.changed {
		empty := m.Empty()
		m.Unlock()
		if empty {
			e.mu.Lock()
			delete(e.maps, s)
			e.mu.Unlock()
			e.checksAfterDrop.Store(maxChecksAfterDrop)
		}
	}
	clear(e.changed)
}

func (e *memoryEngine) residentBytes() uint64 {
	return uint64(e.arena.ResidentBytes() + e.indexArena.ResidentBytes())
}

func (e *memoryEngine) sizes() (disk, memory uint64) { return 0, e.residentBytes() }

func (e *memoryEngine) space() (free, total uint64, err error) {
	if e.limit == math.MaxUint64 {
		return e.limit, e.limit, nil
	}

	// A node is full when an eighth of its memory for records is left. Retained memory must not bring it there.
	if e.residentBytes() > e.limit-e.limit/6 {
		e.arena.ReleaseRetained()
	}
	return e.limit - min(e.limit, e.residentBytes()), e.limit, nil
}

// RetainedBytes returns the freed memory that an in-memory store keeps for reuse. Space and Sizes count it as used, but
// the store releases it before space runs out.
func (s *Store) RetainedBytes() int64 {
	if e, ok := s.engine.(*memoryEngine); ok {
		return e.arena.RetainedBytes()
	}
	return 0
}

// reclaim defragments the arenas, so that the chunks that deletes have left sparse can be released. It works in small
// steps, because each step blocks the readers and writers of a map.
//
// It empties fuller chunks only if the node is full, or has dropped a replica. Clients that delete values often write
// new ones, which would need additional memory while the chunks are being emptied.
func (e *memoryEngine) reclaim(ctx context.Context, lowSpace bool) error {
	var sparse []*memory.Map
	hasDropped := e.checksAfterDrop.Add(-1) >= 0
	isShort := lowSpace || (hasDropped && e.residentBytes() > e.limit/2)
	if (isShort && e.arena.MarkSurplus()) || e.arena.MarkSparse() {
		e.mu.RLock()
		sparse = slices.Collect(maps.Values(e.maps))
		e.mu.RUnlock()
	}
	if e.indexArena.MarkSparse() {
		sparse = append(sparse, e.index)
	}
	if len(sparse) == 0 {
		return nil
	}

	ticker := time.NewTicker(time.Millisecond)
	defer ticker.Stop()
	for _, m := range sparse {
		for next := []byte{}; next != nil; {
			var err error
			if next, err = m.Defragment(next); err != nil {
				return err
			}
			select {
			case <-ticker.C:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
	}

	// The B-trees on the heap have shrunk too, and the runtime would take minutes to release their memory.
	debug.FreeOSMemory()
	return nil
}

// close empties all maps, so that later reads find nothing.
func (e *memoryEngine) close() error {
	e.mu.Lock()
	defer e.mu.Unlock()

	for _, m := range e.maps {
		m.Lock()
		m.DeleteRange(nil, nil)
		m.Unlock()
	}
	clear(e.maps)
	e.arena.Close()

	e.index.Lock()
	defer e.index.Unlock()
	e.index.ClearWithArena()
	return nil
}

// slotSnapshot adapts the snapshot of a slot's map to source.
type slotSnapshot struct {
	slot Slot
	snap *memory.Snapshot
}

func (s slotSnapshot) get(key []byte) (val []byte, closer io.Closer, found bool, err error) {
	if slotOf(key) == s.slot {
		val, found = s.snap.Get(key[slotLen:])
	}
	return val, noCloser{}, found, nil
}

func (s slotSnapshot) scan(lower, upper []byte, order Order, f func(k, v []byte) (more bool, err error)) error {
	if slotOf(lower) != s.slot {
		return nil
	}
	return scanMap(s.snap, lower, upper, order, f)
}

// orderedMap is implemented by *memory.Map and *memory.Snapshot.
type orderedMap interface {
	Ascend(lower, upper []byte, f func(k, v []byte) bool)
	Descend(lower, upper []byte, f func(k, v []byte) bool)
}

// scanMap implements source.scan. It restores the slot prefix that a map's keys omit.
func scanMap(m orderedMap, lower, upper []byte, order Order, f func(k, v []byte) (more bool, err error)) (err error) {
	key := append([]byte(nil), lower[:slotLen]...)
	if upper != nil {
		upper = upper[slotLen:]
	}

	walk := m.Ascend
	if order == Descending {
		walk = m.Descend
	}
	walk(lower[slotLen:], upper, func(k, v []byte) (more bool) {
		key = append(key[:slotLen], k...)
		more, err = f(key, v)
		return more && err == nil
	})
	return err
}

func (s slotSnapshot) Close() error {
	s.snap.Close()
	return nil
}
