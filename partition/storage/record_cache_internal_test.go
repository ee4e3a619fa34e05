package storage

import (
	"bytes"
	"fmt"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/tests/soak"
)

// A reader that has missed the cache reads the engine, and a commit can overtake it before it fills the cache.
func TestRecordCacheRejectsStaleFillAfterCommit(t *testing.T) {
	cache := newRecordCache(baseRecordCacheBytes)
	key := []byte("k")
	_, _, miss := cache.get(key)
	cache.update(key, []byte("new"), true)
	miss.put(key, []byte("old"))
	got, _, miss := cache.get(key)
	if got != nil {
		t.Fatalf("after an overtaken fill: got %q, want a miss", got)
	}
	miss.put(key, []byte("new"))
	if got, _, _ := cache.get(key); string(got) != "new" {
		t.Errorf("after an undisturbed fill: got %q, want %q", got, "new")
	}
}

func TestRecordCacheUpdateDoesNotChangeValueHeldByReader(t *testing.T) {
	cache := newRecordCache(baseRecordCacheBytes)
	key := []byte("k")
	_, _, miss := cache.get(key)
	miss.put(key, []byte("old"))

	first, _, _ := cache.get(key)
	cache.update(key, []byte("new"), true)
	second, _, _ := cache.get(key)

	if string(first) != "old" || string(second) != "new" {
		t.Errorf("the readers have %q and %q, want old and new", first, second)
	}
}

// keysOfOneShard returns keys that compete for the same ring, so that it soon wraps around.
func keysOfOneShard(cache *recordCache, count int) (keys [][]byte) {
	for i := 0; len(keys) < count; i++ {
		key := fmt.Append(nil, i)
		if shard, _ := cache.locate(key); shard == &cache.shards[0] {
			keys = append(keys, key)
		}
	}
	return keys
}

func TestRecordCacheIsCurrentAndBoundedWithAnyMixOfSizes(t *testing.T) {
	const maxBytes = baseRecordCacheBytes + 1234567
	rng := rand.New(rand.NewPCG(soak.Seed(t), 0))
	noise := make([]byte, 4*maxCachedRecordBytes)
	rand.NewChaCha8([32]byte{}).Read(noise)

	cache := newRecordCache(maxBytes)
	keys := keysOfOneShard(cache, 300)
	stored := make([][]byte, len(keys)) // nil for a deleted key

	for _, longest := range []int{10, 300, 2 * maxCachedRecordBytes, 10, 2000} {
		hits := 0
		for range soak.Size(20_000, 1_000_000) {
			i := rng.IntN(len(keys))
			switch rng.IntN(10) {
			case 0:
				stored[i] = nil
				cache.update(keys[i], nil, false)
			case 1, 2, 3:
				stored[i] = noise[rng.IntN(len(noise)/2):][:rng.IntN(longest)]
				cache.update(keys[i], stored[i], true)
			default:
				if readThrough(t, cache, keys[i], stored[i]) {
					hits++
				}
			}
		}

		if hits == 0 || cache.size() > maxBytes/cacheShards {
			t.Errorf("values of up to %d bytes: %d hits, and the shard takes %d bytes", longest, hits, cache.size())
		}
	}
}

// readThrough checks the cached value of a key. After a miss it fills the cache twice, as concurrent readers would.
func readThrough(t *testing.T, cache *recordCache, key, stored []byte) (isHit bool) {
	got, closer, miss := cache.get(key)
	if closer == nil {
		if stored != nil {
			miss.put(key, stored)
			miss.put(key, stored)
		}
		return false
	}

	defer closer.Close()
	isDeleted := len(got) == 0
	if isDeleted != (stored == nil) || !bytes.Equal(got, stored) {
		t.Fatalf("key %s: got %d bytes, which are not the %d stored ones", key, len(got), len(stored))
	}
	return true
}

func TestRecordCacheTakesMemoryAsItFills(t *testing.T) {
	const count, valueBytes = 300, 1000
	cache := newRecordCache(1 << 30)
	keys := keysOfOneShard(cache, count)
	value := make([]byte, valueBytes)

	hits := 0
	for i := range 2 * count {
		if readThrough(t, cache, keys[i%count], value) {
			hits++
		}
	}
	if hits < count*99/100 || cache.size() > 3*count*valueBytes {
		t.Errorf("%d of %d records are cached, in %d bytes", hits, count, cache.size())
	}
}

func TestRecordCacheGrowsWithMemoryUnlessCacheSizeIsSet(t *testing.T) {
	for _, c := range []struct{ memory, cacheBytes, records, blocks int64 }{
		{memory: 0, records: 16 << 20, blocks: 96 << 20},
		{memory: 32 << 20, records: 16 << 20, blocks: 32 << 20},
		{memory: 1856 << 20, records: 456 << 20, blocks: 1416 << 20},
		{memory: 1856 << 20, cacheBytes: 1 << 30, records: 16 << 20, blocks: 1<<30 + residentMemTables*memTableBytes},
	} {
		records, blocks := cacheLimits(t, c.memory, c.cacheBytes)
		if records != c.records || blocks != c.blocks {
			t.Errorf("%+v: got %d bytes for records, and %d for blocks", c, records, blocks)
		}
	}
}

// cacheLimits opens a store, and returns the limits of its record cache and its block cache.
func cacheLimits(t *testing.T, memory, cacheBytes int64) (records, blocks int64) {
	fs := vfs.NewMem()
	s, err := Open(Options{Dir: "store", FS: fs, Memory: memory, CacheBytes: cacheBytes})
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()

	d := s.engine.(*diskEngine)
	return int64(d.cache.shards[0].ring.maxSets) * bytesPerSet * cacheShards, savedOptions(t, fs, d.dir).CacheSize
}

// savedOptions reads Pebble's file of options, because its metrics do not have the limit of the block cache.
func savedOptions(t *testing.T, fs vfs.FS, dir string) *pebble.Options {
	db, err := pebble.Peek(dir, fs)
	if err != nil {
		t.Fatal(err)
	}
	file, err := fs.Open(db.OptionsFilename)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	text, err := io.ReadAll(file)
	if err != nil {
		t.Fatal(err)
	}
	options := new(pebble.Options)
	if err := options.Parse(string(text), nil); err != nil {
		t.Fatal(err)
	}
	return options
}
