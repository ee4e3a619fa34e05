package host

import (
	"bytes"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

// readAhead caches the key ranges that listings have read from one replica. It serves ascending listings of an on-disk
// store that do not use the key index, such as exports and listings on a node without an index. Descending listings and
// in-memory stores bypass it.
//
// Keys are partitioned by hash, so building a sorted page requires the next key of every partition, although most
// partitions contribute nothing to the page. Without the cache, each page of 30 large values would seek in all 1,024
// partitions. With the cache, a page reads the store only for partitions whose cached records have been consumed. Empty
// ranges are cached too, so polling a prefix that is used as a queue does not rescan its deleted keys each time.
//
// The cache reflects every write that the core considers stored, because the committer calls readAhead.stored after
// each commit and before notifying the core. A listing can therefore use the same pending-write check for cached
// records as for records read from the store.
type readAhead struct {
	mu      sync.Mutex
	ranges  []*cachedRange // least recently used first
	filling []*cachedRange // ranges being read from the store; concurrent writes must truncate these too
}

const (
	// readAheadBytes limits the total size of the cached ranges across all partitions.
	readAheadBytes = 16 << 20
	// maxRanges is the maximum number of cached ranges per partition. Every page and every write checks all of them.
	maxRanges = 4
	// maxPrefetch is the maximum number of records to prefetch for a sequential reader. Prefetching more would not
	// amortize the seek noticeably better.
	maxPrefetch = 32
	// maxRangeRecords limits the records in a cached range, because a write within the range copies its records.
	maxRangeRecords = 128
	// cachedRecordOverhead is the size of a cachedRecord in bytes, excluding its key and value.
	cachedRecordOverhead = 96
)

// keyRange is the half-open range [from, to). A nil to means no upper bound.
type keyRange struct{ from, to []byte }

func (r keyRange) contains(key []byte) bool {
	return bytes.Compare(r.from, key) <= 0 && (r.to == nil || bytes.Compare(key, r.to) < 0)
}

// reaches reports whether r's upper bound is at or beyond the given bound. A nil bound is unlimited.
func (r keyRange) reaches(to []byte) bool {
	if r.to == nil {
		return true
	}
	return to != nil && bytes.Compare(r.to, to) >= 0
}

// cachedRecord is an immutable copy of a stored record, live or tombstone. The value may be omitted; see Record.LeftOut.
type cachedRecord struct {
	key []byte
	partition.Record
}

func (r *cachedRecord) size() int { return cachedRecordOverhead + len(r.key) + len(r.Value) }

// cachedRange holds every record in a key range, so a key in the range that is not in records is not in the store either.
type cachedRange struct {
	keyRange
	slot     storage.Slot
	records  []cachedRecord // in key order; copy-on-write, because readers share the array
	prefetch int            // prefetch target of the last store read; doubles with each extension, up to maxPrefetch
}

func (c *cachedRange) search(key []byte) (index int, found bool) {
	return slices.BinarySearchFunc(c.records, key, func(r cachedRecord, key []byte) int { return bytes.Compare(r.key, key) })
}

// index returns the number of records that sort before key.
func (c *cachedRange) index(key []byte) int {
	i, _ := c.search(key)
	return i
}

func (c *cachedRange) within(r keyRange) []cachedRecord {
	if r.to == nil {
		return c.records[c.index(r.from):]
	}
	return c.records[c.index(r.from):c.index(r.to)]
}

// scan is a request for the first records in a key range. The bounds must satisfy from < to, unless to is nil.
type scan struct {
	keyRange
	store      *storage.Store
	slot       storage.Slot
	partitions int // number of partitions that share readAheadBytes: those of which this node is primary
	maxValue   int // values longer than this are omitted when reading from the store
	order      storage.Order
	// take is called with each record in scan order, until it returns false. take may retain the records.
	take func(cachedRecord) (more bool)
}

// read passes the records in s's range to s.take, from the cache if possible. It may stop while s.take still wants more,
// but delivers at least one record if there is any. done is true if s.take is known to have received every record.
func (ra *readAhead) read(s *scan) (done bool, err error) {
	// Bypass the cache for an in-memory store, where a seek is just as fast, and for descending scans. Cached ranges grow
	// only in ascending order, which is how exports and queue consumers read.
	if s.store.InMemory() || s.order == storage.Descending {
		_, done, err = s.readStore(s.from, 0)
		return done, err
	}

	ra.mu.Lock()
	old := ra.find(s.slot, s.from)
	if old != nil {
		records := old.within(s.keyRange)
		whole := old.reaches(s.to)
		if len(records) > 0 || whole {
			ra.mu.Unlock()
			for i, r := range records {
				if !s.take(r) {
					return whole && i == len(records)-1, nil
				}
			}
			return whole, nil
		}
	}

	// Add the new range to ra.filling before reading the store, so that writes committed during the read truncate it.
	c := &cachedRange{keyRange: keyRange{bytes.Clone(s.from), s.to}, slot: s.slot}
	from := s.from
	if old != nil {
		c.from = old.from
		c.records = old.records
		c.prefetch = min(max(2*old.prefetch, 1), maxPrefetch)
		from = old.to
	}
	ra.filling = append(ra.filling, c)
	ahead := c.prefetch
	ra.mu.Unlock()

	read, done, err := s.readStore(from, ahead)

	ra.mu.Lock()
	defer ra.mu.Unlock()
	ra.filling = slices.DeleteFunc(ra.filling, func(other *cachedRange) bool { return other == c })
	if err == nil {
		ra.ranges = slices.DeleteFunc(ra.ranges, func(other *cachedRange) bool { return other == old })
		c.extend(read)
		ra.add(c, s.rangeBytes())
	}
	return done, err
}

// rangeBytes returns the size limit for one cached range.
func (s *scan) rangeBytes() int { return readAheadBytes / s.partitions / maxRanges }

// readStore scans the store over [from, s.to), passes the records to s.take, and returns all the records that it read.
// done is true if s.take is known to have received every record in the range.
//
// After s.take returns false, readStore keeps prefetching until the total number of records reaches ahead, or they fill
// half of rangeBytes. The other half is left for records delivered earlier: the node that merges the primaries' pages
// discards the tail of each page, and requests those records again.
func (s *scan) readStore(from []byte, ahead int) (read cachedRange, done bool, err error) {
	read.to = s.to
	done = true
	read.records = make([]cachedRecord, 0, ahead)
	wanted := true
	budget := s.rangeBytes() / 2

	err = s.store.KeysInOrder(s.slot, from, s.to, s.order, func(key []byte, rec partition.Record) bool {
		if len(rec.Value) > s.maxValue {
			rec.Value, rec.LeftOut = nil, len(rec.Value)
		}
		both := slices.Concat(key, rec.Value)
		rec.Value = both[len(key):]
		r := cachedRecord{both[:len(key):len(key)], rec}
		read.records = append(read.records, r)
		budget -= r.size()

		if wanted {
			wanted = s.take(r)
		} else {
			done = false
		}

		prefetches := len(read.records) < ahead && budget > 0
		if wanted || prefetches {
			return true
		}

		read.to = storage.KeyAfter(key)
		done = false
		return false
	})
	return read, done, err
}

// extend appends newly read records to c. If a concurrent write has truncated c, the records from the written key onwards
// may be stale and are dropped.
func (c *cachedRange) extend(read cachedRange) {
	if c.reaches(read.to) {
		c.to = read.to
	}
	c.records = slices.Concat(c.records, read.within(c.keyRange))
}

// find returns the cached range that contains the given key and extends furthest past it, or nil, and marks the range
// as most recently used. A range that ends exactly at the key also matches, so that a reader can extend a range it has
// consumed.
func (ra *readAhead) find(slot storage.Slot, from []byte) *cachedRange {
	best := -1
	for i, c := range ra.ranges {
		if c.slot != slot || bytes.Compare(c.from, from) > 0 {
			continue
		}
		touches := c.contains(from) || bytes.Equal(c.to, from)
		if touches && (best < 0 || c.reaches(ra.ranges[best].to)) {
			best = i
		}
	}
	if best < 0 {
		return nil
	}

	c := ra.ranges[best]
	ra.ranges = append(slices.Delete(ra.ranges, best, best+1), c)
	return c
}

// add caches c, dropping records from its front until it fits in limit bytes and maxRangeRecords. If the cache is full,
// add evicts the least recently used range.
func (ra *readAhead) add(c *cachedRange, limit int) {
	budget := limit - len(c.from) - len(c.to)
	for i, r := range slices.Backward(c.records) {
		budget -= r.size()
		if budget < 0 || len(c.records)-i > maxRangeRecords {
			c.from = storage.KeyAfter(r.key)
			c.records = slices.Clone(c.records[i+1:])
			break
		}
	}

	if len(c.from)+len(c.to) > limit { // the range's bounds alone exceed the limit
		return
	}
	if len(ra.ranges) == maxRanges {
		ra.ranges = slices.Delete(ra.ranges, 0, 1)
	}
	ra.ranges = append(ra.ranges, c)
}

// get looks up key in the cache. known reports whether a cached range covers key; if so, found reports whether key has a
// record. The record's value may be omitted.
//
// Clients often list keys in order to delete them. A delete needs the current record, so get saves it a store read.
func (ra *readAhead) get(slot storage.Slot, key []byte) (rec partition.Record, found, known bool) {
	ra.mu.Lock()
	defer ra.mu.Unlock()
	for _, c := range slices.Backward(ra.ranges) {
		if c.slot == slot && c.contains(key) {
			if i, found := c.search(key); found {
				return c.records[i].Record, true, true
			}
			return rec, false, true
		}
	}
	return rec, false, false
}

// stored updates the cache for a write that the store has committed. An EntryDelete removes the key's cached record. Any
// other entry truncates the ranges that contain its key. The part before the key stays cached, so that appending to a
// queue does not force a rescan of the deleted keys before the queue's head.
func (ra *readAhead) stored(write *replica.Write) {
	ra.mu.Lock()
	defer ra.mu.Unlock()

	if write.Drop || write.Chunk != nil {
		ra.ranges = nil
		for _, c := range ra.filling {
			c.slot = 0 // no replica has slot 0, so lookups never match this range
		}
		return
	}

	for i := range write.Entries {
		e := &write.Entries[i]
		if txn.IsHidden(e.Key) {
			continue
		}

		for _, c := range ra.ranges {
			if e.Kind == partition.EntryDelete {
				c.remove(e.Key)
			} else {
				c.cut(e.Key)
			}
		}
		for _, c := range ra.filling {
			c.cut(e.Key) // even for a delete: the scan in progress may already have read the old record
		}
	}
}

// cut truncates c to end just before key. It does nothing if key is outside c.
func (c *cachedRange) cut(key []byte) {
	if c.contains(key) {
		c.to = bytes.Clone(key)
		c.records = slices.Clone(c.records[:c.index(key)])
		c.prefetch = 0
	}
}

func (c *cachedRange) remove(key []byte) {
	if !c.contains(key) {
		return
	}
	i, found := c.search(key)
	switch {
	case found && i == 0:
		c.records = c.records[1:]
	case found:
		c.records = slices.Concat(c.records[:i], c.records[i+1:])
	}
}

// clearReadAhead empties all caches. Call it when this node's primaries change, because they divide readAheadBytes.
func (rs *replicas) clearReadAhead() {
	for i := range rs.states {
		rs.states[i].readAhead.stored(&replica.Write{Drop: true})
	}
}

// updateReadAhead applies writes that the store has committed to the replicas' caches.
func (rs *replicas) updateReadAhead(writes []replica.Write) {
	for i := range writes {
		rs.states[writes[i].Partition].readAhead.stored(&writes[i])
	}
}
