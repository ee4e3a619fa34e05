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

// readAhead caches the key ranges that listings have read from one replica. It serves exports, and a node without an index.
//
// Keys are spread by hash, so every page needs the next key of every partition, and most partitions add nothing to the
// page. Without the cache, a page of 30 large values would seek in 1,024 partitions, and so would the next page. With
// it, a page reads the store only where it has used up what was read before. Empty ranges are cached too, so polling a
// queue does not scan its deleted keys again and again.
//
// A cached range is never older than what the core believes to be stored: the committer calls stored after each commit, and
// before it reports to the core. So a listing checks for pending writes exactly as after reading the store.
type readAhead struct {
	mu      sync.Mutex
	ranges  []*cachedRange // the least recently used first
	filling []*cachedRange // being read from the store; writes must shorten these, too
}

const (
	// readAheadBytes limits the cached ranges of all partitions together.
	readAheadBytes = 16 << 20
	// maxRanges is how many cached ranges a partition has. Each page and each write checks all of them.
	maxRanges = 4
	// maxPrefetch is how many records are read ahead of a sequential reader. More would not make a seek cheaper.
	maxPrefetch = 32
	// maxRangeRecords limits a cached range, because a write into it copies its records.
	maxRangeRecords = 128
	// cachedRecordOverhead is the memory of a cachedRecord besides its key and value.
	cachedRecordOverhead = 96
)

// keyRange is the half-open range [from, to). A nil to means no upper bound.
type keyRange struct{ from, to []byte }

func (r keyRange) contains(key []byte) bool {
	return bytes.Compare(r.from, key) <= 0 && (r.to == nil || bytes.Compare(key, r.to) < 0)
}

// reaches reports whether the range ends at to or later.
func (r keyRange) reaches(to []byte) bool {
	if r.to == nil {
		return true
	}
	return to != nil && bytes.Compare(r.to, to) >= 0
}

// cachedRecord is a record of the store, live or tombstone. Its value may be left out. It never changes.
type cachedRecord struct {
	key []byte
	partition.Record
}

func (r *cachedRecord) size() int { return cachedRecordOverhead + len(r.key) + len(r.Value) }

// cachedRange has all records of a range.
type cachedRange struct {
	keyRange
	slot     storage.Slot
	records  []cachedRecord // ascending; readers share the array, so it is replaced and never changed
	prefetch int            // how many records were read when the cached range was last extended
}

func (c *cachedRange) search(key []byte) (index int, found bool) {
	return slices.BinarySearchFunc(c.records, key, func(r cachedRecord, key []byte) int { return bytes.Compare(r.key, key) })
}

// index returns how many records are below a key.
func (c *cachedRange) index(key []byte) int {
	i, _ := c.search(key)
	return i
}

// within returns the records of a range.
func (c *cachedRange) within(r keyRange) []cachedRecord {
	if r.to == nil {
		return c.records[c.index(r.from):]
	}
	return c.records[c.index(r.from):c.index(r.to)]
}

// scan is a request for the first records of a range, which must not be empty.
type scan struct {
	keyRange
	store      *storage.Store
	slot       storage.Slot
	partitions int // of the cluster; they share readAheadBytes
	maxValue   int // larger values that come from the store are left out
	order      storage.Order
	// take gets the records in that order, until it returns false. It may keep them.
	take func(cachedRecord) (more bool)
}

// read executes a scan. It may stop before take returns false, but not before the first record. done means that take
// has received all records of the range.
func (ra *readAhead) read(s *scan) (done bool, err error) {
	// In memory a seek is as fast as the cache. Cached ranges grow only upwards, as exports and queues read them.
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

	// The new range is registered before the store is read, so that it misses no write.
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

// rangeBytes is how many bytes a cached range may take.
func (s *scan) rangeBytes() int { return readAheadBytes / s.partitions / maxRanges }

// readStore reads the range from a key on, and returns what it has read. It reads at least ahead records if they fit
// in half of rangeBytes. The other half is for the records before them: the node that merges the pages of all primaries
// drops their tails, and requests these again. done is as in readAhead.read.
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

// extend appends newly read records to the cached range, up to the first key that was written meanwhile.
func (c *cachedRange) extend(read cachedRange) {
	if c.reaches(read.to) {
		c.to = read.to
	}
	c.records = slices.Concat(c.records, read.within(c.keyRange))
}

// find returns the cached range that reaches furthest from a key, or nil. It may end right at that key, if the reader has
// used it up.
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

// add caches as much of a range's tail as fits in limit bytes, and evicts the least recently used if needed.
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

	if len(c.from)+len(c.to) > limit { // very long keys
		return
	}
	if len(ra.ranges) == maxRanges {
		ra.ranges = slices.Delete(ra.ranges, 0, 1)
	}
	ra.ranges = append(ra.ranges, c)
}

// get returns the record of a key, perhaps without its value. known is false if no cached range has the key. Keys are
// often listed in order to delete them, and a delete needs the record.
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

// stored applies a committed write to the cache. A delete removes its record. Any other change cuts a range at
// its key. The part before the key stays, so a queue's cached range still covers the deleted keys before its head.
func (ra *readAhead) stored(write *replica.Write) {
	ra.mu.Lock()
	defer ra.mu.Unlock()

	if write.Drop || write.Chunk != nil {
		ra.ranges = nil
		for _, c := range ra.filling {
			c.slot = 0 // so that it is never found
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
			c.cut(e.Key) // its reader may have the record already
		}
	}
}

// cut truncates the cached range at key, if it contains it.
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

// updateReadAhead applies writes that the store has committed to the replicas' caches.
func (rs *replicas) updateReadAhead(writes []replica.Write) {
	for i := range writes {
		rs.states[writes[i].Partition].readAhead.stored(&writes[i])
	}
}
