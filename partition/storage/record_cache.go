package storage

import (
	"io"
	"sync"

	"github.com/cespare/xxhash/v2"
)

// recordCache caches recently read records in front of Pebble, and saves the search of its memtables and tables. Even
// with all blocks cached, that search is a third of a GET. It stores keys and values as Pebble has them, without
// decoding them.
//
// A key that does not exist is cached with an empty value. To look up a deleted key, Pebble steps over all of its
// versions. A key that is repeatedly created and deleted, such as a lock, would otherwise get slower to read until the
// next flush.
//
// A reader must never get a value that a finished commit has replaced. The race to prevent:
//
//	reader                      committer
//	reads "old" from Pebble
//	                            writes "new" to Pebble, updates the cache, acknowledges
//	puts "old" into the cache
//
// So each shard counts the commits that have changed one of its keys. A reader takes that count at its cache miss, before
// it reads from Pebble, and fills the cache only if the count is still the same.
type recordCache struct {
	shards [cacheShards]cacheShard
}

const (
	cacheShards          = 256
	maxCachedRecordBytes = 4 << 10 // key and value together; larger records are not cached
)

type cacheShard struct {
	mu      sync.Mutex // guards the following
	commits uint64
	ring    recordRing
}

// newRecordCache returns an empty cache, which takes memory as it fills. maxBytes is at least baseRecordCacheBytes.
func newRecordCache(maxBytes int64) *recordCache {
	c := new(recordCache)
	for i := range c.shards {
		c.shards[i].ring = newRecordRing(int(maxBytes / cacheShards))
	}
	return c
}

// locate returns the shard of a key, and its hash within that shard.
func (c *recordCache) locate(key []byte) (*cacheShard, uint32) {
	hash := xxhash.Sum64(key)
	return &c.shards[hash%cacheShards], uint32(hash >> 32)
}

// cacheMiss remembers a shard's commit count at a miss, so that put can detect a commit since then.
type cacheMiss struct {
	shard   *cacheShard
	hash    uint32
	commits uint64
}

// get returns the value of key, which is valid until closer is closed, and is empty if the key does not exist. On a miss
// closer is nil, and the caller passes the result of reading Pebble to miss.put or miss.putAbsent.
func (c *recordCache) get(key []byte) (val []byte, closer io.Closer, miss cacheMiss) {
	shard, hash := c.locate(key)
	shard.mu.Lock()
	defer shard.mu.Unlock()

	entry := shard.ring.find(hash, key)
	if entry == nil {
		return nil, nil, cacheMiss{shard, hash, shard.commits}
	}

	v := cachedValuePool.Get().(*cachedValue)
	v.bytes = append(v.bytes[:0], shard.ring.value(entry)...)
	return v.bytes, v, cacheMiss{}
}

// put caches the value that was read after the miss, unless it is not cacheable or may be stale.
func (m cacheMiss) put(key, val []byte) {
	if isCacheable(key, val) {
		m.add(key, val)
	}
}

// putAbsent is like put, for a key that Pebble did not find.
func (m cacheMiss) putAbsent(key []byte) {
	if len(key) <= maxCachedRecordBytes {
		m.add(key, nil)
	}
}

func (m cacheMiss) add(key, val []byte) {
	m.shard.mu.Lock()
	defer m.shard.mu.Unlock()

	// A concurrent reader may already have added the key. A duplicate entry would go stale, because update changes only
	// one.
	if m.shard.commits == m.commits && m.shard.ring.find(m.hash, key) == nil {
		m.shard.ring.add(m.hash, key, val)
	}
}

// update applies a committed set or delete to a key's cache entry, if it has one. Call it after the write to Pebble. A key
// that is read and written in turn, such as a counter, stays cached. A key that is only written is never added.
func (c *recordCache) update(key, val []byte, isSet bool) {
	shard, hash := c.locate(key)
	shard.mu.Lock()
	defer shard.mu.Unlock()

	shard.commits++
	entry := shard.ring.find(hash, key)
	if entry == nil {
		return
	}

	switch {
	case !isSet:
		shard.ring.replace(entry, key, nil)
	case isCacheable(key, val):
		shard.ring.replace(entry, key, val)
	default:
		entry.evict()
	}
}

// isCacheable reports whether a record is small enough to cache and has a nonempty value. The cache represents absent
// keys by empty values, so it cannot hold empty metadata or a record truncated to zero bytes.
func isCacheable(key, val []byte) bool {
	return len(val) > 0 && len(key)+len(val) <= maxCachedRecordBytes
}

// size returns the bytes that the cache has allocated.
func (c *recordCache) size() (total uint64) {
	for i := range c.shards {
		shard := &c.shards[i]
		shard.mu.Lock()
		total += uint64(shard.ring.size())
		shard.mu.Unlock()
	}
	return total
}

// cachedValue is a pooled buffer with a reader's copy of a value. The ring itself may be overwritten at any time.
type cachedValue struct{ bytes []byte }

var cachedValuePool = sync.Pool{New: func() any { return new(cachedValue) }}

func (v *cachedValue) Close() error {
	cachedValuePool.Put(v)
	return nil
}
