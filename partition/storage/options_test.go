package storage_test

import (
	"math"
	"math/rand/v2"
	"testing"
)

// getAtRandom reads keys that load has written with the prefix "a/".
func (m *measuredStore) getAtRandom(keys, gets int) {
	random := rand.New(rand.NewPCG(1, 2))
	for range gets {
		i := random.IntN(keys)
		_, found, closer, err := m.Get(m.slots[i%len(m.slots)], nthKey("a/", i), math.MaxInt)
		if closer.Close(); err != nil || !found {
			m.t.Fatalf("key %d: %t, %v", i, found, err)
		}
	}
}

// The cache is tiny here, as 32 MiB are for a store of 100 GB.
func TestGetReadsFewBytesWithUncachedIndex(t *testing.T) {
	const keys, gets = 24_000, 1000
	m := newMeasured(t)
	m.load("a/", keys, 1000)
	m.settle()
	m.options.Memory = 64 << 10
	m.restart()
	m.fs.BytesRead.Store(0)
	m.getAtRandom(keys, gets)
	if read := m.fs.BytesRead.Load() / gets; read > 12<<10 {
		t.Errorf("a Get reads %d bytes", read)
	}
}

func TestCacheBytesSetsBlockCacheSize(t *testing.T) {
	const keys = 1000
	m := newMeasured(t)
	m.load("a/", keys, 4090) // too large for the record cache
	m.settle()
	for cache, fits := range map[int64]bool{1 << 20: false, 8 << 20: true} {
		m.options.Memory, m.options.CacheBytes = 768<<10, cache
		m.restart()
		m.getAtRandom(keys, keys)
		m.fs.Reads.Store(0)
		m.getAtRandom(keys, keys)
		if reads := m.fs.Reads.Load(); reads < 100 != fits {
			t.Errorf("a cache of %d bytes for 4 MB: %d reads for %d repeated Gets", cache, reads, keys)
		}
	}
}
