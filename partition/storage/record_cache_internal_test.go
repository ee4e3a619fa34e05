package storage

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"testing"

	"pipelinedht/tests/soak"
)

// A reader that has missed the cache reads the engine, and a commit can overtake it before it fills the cache.
func TestRecordCacheRefusesFillThatACommitHasOvertaken(t *testing.T) {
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
	if stored == nil || !bytes.Equal(got, stored) {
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

func TestRecordCacheGrowsOnlyOutOfAutomaticBudget(t *testing.T) {
	for _, c := range []struct{ memory, cacheBytes, want int64 }{
		{memory: 0},
		{memory: 32 << 20},
		{memory: 1856 << 20, want: 440 << 20},
		{memory: 1856 << 20, cacheBytes: 1 << 30},
	} {
		if got := extraRecordCacheBytes(Options{Memory: c.memory, CacheBytes: c.cacheBytes}); got != c.want {
			t.Errorf("%+v: got %d", c, got)
		}
	}
}
