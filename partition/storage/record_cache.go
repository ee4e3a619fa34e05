package storage

import (
	"io"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"
)

// recordCache caches recently read small records in front of Pebble, and saves the search of its memtables and tables.
// Without it, a GET of a 100-byte value on disk costs 1.2 times the CPU, and 1.6 times with Zipfian keys. It stores keys
// and values as Pebble has them, without decoding them.
//
// The cache is 4-way set-associative: the hash of a key selects a set, whose records are replaced round-robin. So its
// size is bounded (16 MiB), and the garbage collector sees few objects.
//
// A reader must never get a value that a finished commit has replaced. The race to prevent:
//
//	reader                      committer
//	reads "old" from Pebble
//	                            writes "new" to Pebble, updates the cache, acknowledges
//	puts "old" into the cache
//
// So each set counts the commits that have changed one of its keys. A reader takes that count at its cache miss, before
// it reads from Pebble, and fills the cache only if the count is still the same.
type recordCache struct {
	// Each block is allocated by its first get, so a store pays only for what it reads. An earlier commit has nothing
	// to update, because its writes are already in Pebble.
	blocks [(1 << cacheSetBits) / setsPerBlock]atomic.Pointer[[setsPerBlock]cacheSet]
}

const (
	cacheSetBits         = 14 // 16,384 sets
	setsPerBlock         = 128
	maxCachedRecordBytes = 246 // key and value together; larger records are not cached
)

type cacheSet struct {
	mu      sync.Mutex // guards the following
	commits uint64
	next    int // index of the next record to evict
	records [4]cachedRecord
}

type cachedRecord struct {
	hash     uint64 // of the key
	keyLen   uint8  // 0 if the entry is empty
	valueLen uint8
	bytes    [maxCachedRecordBytes]byte
}

func (r *cachedRecord) has(hash uint64, key []byte) bool {
	return r.hash == hash && string(r.bytes[:r.keyLen]) == string(key)
}

// cacheMiss remembers a set's commit count at a miss, so that put can detect a commit since then.
type cacheMiss struct {
	set           *cacheSet
	hash, commits uint64
}

func cacheSetIndex(hash uint64) int { return int(hash >> (64 - cacheSetBits)) }

// setOf returns the set of a key's hash, or nil if its block is not allocated yet.
func (c *recordCache) setOf(hash uint64) *cacheSet {
	index := cacheSetIndex(hash)
	block := c.blocks[index/setsPerBlock].Load()
	if block == nil {
		return nil
	}
	return &block[index%setsPerBlock]
}

// get returns the value of key, which is valid until closer is closed. On a miss closer is nil, and the caller passes
// what it reads from Pebble to miss.put.
func (c *recordCache) get(key []byte) (val []byte, closer io.Closer, miss cacheMiss) {
	hash := xxhash.Sum64(key)
	set := c.setOf(hash)
	if set == nil {
		c.blocks[cacheSetIndex(hash)/setsPerBlock].CompareAndSwap(nil, new([setsPerBlock]cacheSet))
		set = c.setOf(hash)
	}

	set.mu.Lock()
	defer set.mu.Unlock()
	for i := range set.records {
		r := &set.records[i]
		if r.has(hash, key) {
			v := cachedValuePool.Get().(*cachedValue)
			n := copy(v.bytes[:], r.bytes[r.keyLen:int(r.keyLen)+int(r.valueLen)])
			return v.bytes[:n], v, miss
		}
	}
	return nil, nil, cacheMiss{set, hash, set.commits}
}

// put caches the value that was read after the miss, unless it is too large or may be stale.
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
	r.hash = m.hash
	r.keyLen = uint8(len(key))
	r.valueLen = uint8(len(val))
	copy(r.bytes[copy(r.bytes[:], key):], val)
}

// update replaces the cached value of a key that a commit has set, or evicts the key. Call it after the write to Pebble.
// A key that is read and written in turn, such as a counter, thus stays cached. One that is only written never enters.
func (c *recordCache) update(key, val []byte, isSet bool) {
	hash := xxhash.Sum64(key)
	set := c.setOf(hash)
	if set == nil {
		return
	}

	set.mu.Lock()
	defer set.mu.Unlock()
	set.commits++
	for i := range set.records {
		switch r := &set.records[i]; {
		case !r.has(hash, key):
		case isSet && len(key)+len(val) <= maxCachedRecordBytes:
			r.valueLen = uint8(copy(r.bytes[r.keyLen:], val))
		default:
			r.keyLen = 0
		}
	}
}

// cachedValue is a pooled buffer with a reader's copy of a value. The entry itself may be overwritten at any time.
type cachedValue struct{ bytes [maxCachedRecordBytes]byte }

var cachedValuePool = sync.Pool{New: func() any { return new(cachedValue) }}

// Close returns the buffer to the pool.
func (v *cachedValue) Close() error {
	cachedValuePool.Put(v)
	return nil
}
