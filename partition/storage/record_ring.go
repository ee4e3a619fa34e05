package storage

import "bytes"

// recordRing holds one shard of the record cache: a ring buffer of keys and values, and a 4-way set-associative index
// into the buffer. New records overwrite the oldest records, which invalidates their index entries.
//
// Allocating each record separately would be simpler. However, in a store much larger than its cache, nearly every read
// evicts a record and would create garbage. In the ring, an insert costs one copy, memory cannot fragment, and the
// garbage collector has no pointers to follow.
//
// The ring doubles whenever it is full, and wraps around only once it has reached its maximum size.
type recordRing struct {
	buffer  []byte
	sets    []ringSet
	maxSets int
	head    uint64 // the position of the next record. Positions only rise, and are taken modulo the buffer's length
}

type ringSet [4]ringEntry

type ringEntry struct {
	position uint64
	hash     uint32
	keyLen   uint16 // 0 if the entry is empty
	valueLen uint16
}

const (
	// With an entry for each 112 bytes of the buffer, the index takes an eighth of the memory.
	indexBytesPerSet  = 64
	bufferBytesPerSet = 448
	bytesPerSet       = indexBytesPerSet + bufferBytesPerSet

	minRingSets = maxCachedRecordBytes/bufferBytesPerSet + 1 // room for any record
)

func newRecordRing(maxBytes int) recordRing { return recordRing{maxSets: maxBytes / bytesPerSet} }

func (r *recordRing) size() int { return len(r.sets) * bytesPerSet }

// find returns the entry of a key, or nil. It is valid until the ring changes.
func (r *recordRing) find(hash uint32, key []byte) *ringEntry {
	if len(r.sets) == 0 {
		return nil
	}

	set := r.setOf(hash)
	for i := range set {
		e := &set[i]
		if e.hash == hash && r.holds(e) && bytes.Equal(r.key(e), key) {
			return e
		}
	}
	return nil
}

func (r *recordRing) setOf(hash uint32) *ringSet { return &r.sets[hash%uint32(len(r.sets))] }

// holds reports whether an entry has a record that has not been overwritten.
func (r *recordRing) holds(e *ringEntry) bool {
	return e.keyLen != 0 && r.head-e.position <= uint64(len(r.buffer))
}

func (r *recordRing) from(position uint64) []byte { return r.buffer[position%uint64(len(r.buffer)):] }

func (r *recordRing) key(e *ringEntry) []byte   { return r.from(e.position)[:e.keyLen] }
func (r *recordRing) value(e *ringEntry) []byte { return r.from(e.position)[e.keyLen:][:e.valueLen] }

func (e *ringEntry) evict() { *e = ringEntry{} }

// add appends a record whose key has no entry.
func (r *recordRing) add(hash uint32, key, val []byte) {
	size := len(key) + len(val)
	for len(r.sets) < r.maxSets && int(r.head)+size > len(r.buffer) {
		r.grow()
	}
	if rest := len(r.from(r.head)); rest < size {
		r.head += uint64(rest) // a record is never split
	}

	e := ringEntry{position: r.head, hash: hash, keyLen: uint16(len(key)), valueLen: uint16(len(val))}
	copy(r.key(&e), key)
	copy(r.value(&e), val)
	r.head += uint64(size)
	r.index(e)
}

// replace gives an entry a new value, in the place of the old one if it fits there.
func (r *recordRing) replace(e *ringEntry, key, val []byte) {
	if len(val) <= int(e.valueLen) {
		e.valueLen = uint16(len(val))
		copy(r.value(e), val)
		return
	}

	hash := e.hash
	e.evict()
	r.add(hash, key, val)
}

// index adds an entry to its set. If the set is full, the oldest entry is evicted.
func (r *recordRing) index(e ringEntry) {
	set := r.setOf(e.hash)
	victim := &set[0]
	for i := range set {
		if set[i].keyLen == 0 {
			victim = &set[i]
			break
		}
		if set[i].position < victim.position {
			victim = &set[i]
		}
	}
	*victim = e
}

// grow enlarges a ring that has not wrapped around yet, so all records keep their positions.
func (r *recordRing) grow() {
	old := *r
	count := min(max(2*len(old.sets), minRingSets), r.maxSets)
	r.sets = make([]ringSet, count)
	r.buffer = make([]byte, count*bufferBytesPerSet)

	copy(r.buffer, old.buffer)
	for _, set := range old.sets {
		for _, e := range set {
			if e.keyLen != 0 {
				r.index(e)
			}
		}
	}
}
