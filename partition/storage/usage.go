package storage

import (
	"sync"
	"time"
)

// Usage estimates the number of a replica's live keys, and the uncompressed bytes of these keys and their values.
// Expired keys count until they are deleted. Calling it for all replicas every few seconds is cheap at any size, but a
// single call may read from disk for some tens of milliseconds.
//
// In memory the numbers are exact, apart from keys that have or recently had a tombstone. A small store on disk is
// counted key by key: its numbers are off by at most an eighth, and exact ten seconds after the last write. A large one
// is estimated from the tallies of its tables. That misses the memtable, and counts an overwritten key twice until a
// compaction has dropped the old value, which typically adds a tenth.
func (s *Store) Usage(slot Slot) (keys, bytes int64) {
	if s.failure.err() != nil {
		return 0, 0
	}
	u := s.engine.usage(slot)
	return max(u.keys, 0), max(u.bytes, 0)
}

type usage struct{ keys, bytes int64 }

// recordOverhead is what the engine stores for a key beyond the key and its value.
const recordOverhead = prefixLen + dataHeaderLen

func (e *memoryEngine) usage(s Slot) usage {
	m := e.slot(s)
	if m == nil {
		return usage{}
	}
	records, bytes := m.Size(kindData)
	tombstones, _ := m.Size(kindTombstones)
	return usage{records - tombstones, bytes - records*(recordOverhead-slotLen)}
}

const (
	// A replica is counted key by key if all sstables together are below maxCountedStoreBytes, or if the replica's
	// share is below maxCountedReplicaBytes. At these sizes, an estimate that ignores the memtable would be too
	// inaccurate.
	maxCountedStoreBytes   = 64 << 20
	maxCountedReplicaBytes = 64 << 10
	// A replica is counted again once the changes exceed 1/recountDivisor of the last count, or after recountInterval if
	// there were any.
	recountDivisor  = 8
	recountInterval = 10 * time.Second
)

func (d *diskEngine) usage(s Slot) usage {
	tables := d.inventory()
	estimate := tables.bySlot[s]
	if tables.rawBytes > maxCountedStoreBytes && estimate.bytes > maxCountedReplicaBytes {
		d.usageCache.forget(s)
		return estimate
	}
	if u, fresh := d.usageCache.get(s); fresh {
		return u
	}

	var u usage
	err := d.scan(appendPrefix(nil, s, kindData), appendPrefix(nil, s, kindData+1), Ascending, func(k, v []byte) (bool, error) {
		rec, err := decodeData(v, 0)
		if !rec.Tombstone {
			u.keys++
			u.bytes += int64(len(k) - prefixLen + len(rec.Value) + rec.LeftOut)
		}
		return true, err
	})
	if err != nil {
		u = estimate // the reader of the corrupt record will report it
	}

	d.usageCache.set(s, u)
	return u
}

// usageCache holds the last count of each small replica, and how much has changed since.
type usageCache struct {
	mu     sync.Mutex
	bySlot map[Slot]*usageCount
}

type usageCount struct {
	usage
	at      time.Time // zero during the first count
	changed usage
}

// isFresh reports whether the count is still usable: either nothing has changed, or the count is recent and little has
// changed.
func (n *usageCount) isFresh() bool {
	if n.at.IsZero() {
		return false
	}
	changedLittle := n.changed.keys <= n.keys/recountDivisor && n.changed.bytes <= n.bytes/recountDivisor
	return n.changed == usage{} || (changedLittle && time.Since(n.at) < recountInterval)
}

// get returns the last count. If it is not fresh, the caller counts again and calls set.
func (c *usageCache) get(s Slot) (u usage, fresh bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	n := c.bySlot[s]
	if n != nil && n.isFresh() {
		return n.usage, true
	}

	if c.bySlot == nil {
		c.bySlot = make(map[Slot]*usageCount)
	}
	c.bySlot[s] = new(usageCount) // track changes from now on, so that none during the count is missed
	return usage{}, false
}

func (c *usageCache) set(s Slot, u usage) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if n := c.bySlot[s]; n != nil {
		n.usage = u
		n.at = time.Now()
	}
}

func (c *usageCache) forget(s Slot) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.bySlot, s)
}

// record adds a committed batch's changes to the per-replica totals that decide when to count a replica again.
func (c *usageCache) record(changes []slotChange) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, change := range changes {
		if n := c.bySlot[change.slot]; change.dropped {
			delete(c.bySlot, change.slot)
		} else if n != nil {
			n.changed.keys += change.keys
			n.changed.bytes += change.bytes
		}
	}
}
