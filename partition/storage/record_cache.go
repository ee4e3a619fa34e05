package storage

import (
	"io"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// recordCache holds records that were read lately, in front of Pebble. A search of Pebble's memtables and
// tables takes 3 us more, a sixth of the CPU of a whole GET. The cache stores keys and values as Pebble has
// them, without knowing what they mean.
//
// It is an array of sets of four records, and the hash of a key says which set is the key's. So its memory is
// bounded (16 MiB), and the garbage collector sees one object.
//
// A reader must never get what a finished commit has replaced. The danger:
//
//	reader                      committer
//	reads "old" from Pebble
//	                            writes "new" to Pebble, answers
//	puts "old" into the cache
//
// So each set counts the commits that changed one of its keys. A reader looks into the set before it asks
// Pebble. It puts the record there only if no such commit has come since.
type recordCache struct {
	// sets is made by the first get, so a store that is only written to has none. A commit before that has
	// nothing to remove from the cache, because its writes are in Pebble already.
	sets atomic.Pointer[[1 << cacheSetBits]cacheSet]
}

const (
	cacheSetBits         = 14  // 16,384 sets
	maxCachedRecordBytes = 246 // of a key with its value; larger records are not kept
)

type cacheSet struct {
	mu      sync.Mutex // guards the following
	commits uint64
	next    int // index of the record to be replaced next
	records [4]cachedRecord
}

type cachedRecord struct {
	hash     uint64 // of the key
	keyLen   uint8  // length; 0: there is no record
	valueLen uint8  // length
	bytes    [maxCachedRecordBytes]byte
}

// cacheMiss is a look into a set that did not have the record.
type cacheMiss struct {
	set           *cacheSet
	hash, commits uint64
}

// cacheSetIndex returns the index of a set.
func cacheSetIndex(hash uint64) int { return int(hash >> (64 - cacheSetBits)) }

// get returns the value of key, valid until closer is closed. If the cache does not have it, closer is nil,
// and miss is for put.
func (c *recordCache) get(key []byte) (val []byte, closer io.Closer, miss cacheMiss) {
	sets := c.sets.Load()
	for sets == nil {
		c.sets.CompareAndSwap(nil, new([1 << cacheSetBits]cacheSet))
		sets = c.sets.Load()
	}
	hash := xxhash.Sum64(key)
	set := &sets[cacheSetIndex(hash)]
	set.mu.Lock()
	defer set.mu.Unlock()
	for i := range set.records {
		r := &set.records[i]
		if r.hash == hash && string(r.bytes[:r.keyLen]) == string(key) {
			v := cachedValuePool.Get().(*cachedValue)
			n := copy(v.bytes[:], r.bytes[r.keyLen:int(r.keyLen)+int(r.valueLen)])
			return v.bytes[:n], v, miss
		}
	}
	return nil, nil, cacheMiss{set, hash, set.commits}
}

// put stores what was read after the miss, if it is small.
func (m cacheMiss) put(key, val []byte) {
	if len(key)+len(val) > maxCachedRecordBytes {
		return
	}
	m.set.mu.Lock()
	defer m.set.mu.Unlock()
	if m.set.commits != m.commits {
		return
	}
	r := &m.set.records[m.set.next]
	m.set.next = (m.set.next + 1) % len(m.set.records)
	r.hash, r.keyLen, r.valueLen = m.hash, uint8(len(key)), uint8(len(val))
	copy(r.bytes[copy(r.bytes[:], key):], val)
}

// invalidate removes the keys that a commit has changed, given by their hashes.
func (c *recordCache) invalidate(changed []uint64) {
	sets := c.sets.Load()
	if sets == nil {
		return
	}
	for _, hash := range changed {
		set := &sets[cacheSetIndex(hash)]
		set.mu.Lock()
		set.commits++
		for i := range set.records {
			if r := &set.records[i]; r.hash == hash {
				r.keyLen = 0
			}
		}
		set.mu.Unlock()
	}
}

// cachedValue is the copy of a value that a reader got.
type cachedValue struct{ bytes [maxCachedRecordBytes]byte }

var cachedValuePool = sync.Pool{New: func() any { return new(cachedValue) }}

// Close gives the copy back.
func (v *cachedValue) Close() error {
	cachedValuePool.Put(v)
	return nil
}
