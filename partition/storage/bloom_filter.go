package storage

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

// An sstable's Bloom filter saves a Get two reads of 4 KiB. However, the filter is a single block of up to hundreds of
// KiB, so it only helps while it stays cached. With 100 GB of 100-byte values, the filters above the last level take
// 150 MB. Levels therefore get filters from the top down, until the filters fill 1/filterCacheDivisor of the block
// cache. Pebble's options cannot change as the store grows, so the choice is made each time an sstable is written.
const (
	bloomFilter        = bloom.FilterPolicy(bloomBitsPerKey)
	bloomBitsPerKey    = 10
	filterCacheDivisor = 3
)

const numLevels = len(pebble.Options{}.Levels)

// filterBudget limits the number of keys in Bloom filters.
type filterBudget struct {
	maxKeys int64
	// cumulativeEntries counts the entries in each level and all levels above it. diskEngine.inventory recomputes it
	// when the sstables have changed.
	cumulativeEntries [numLevels]atomic.Int64
}

// configure sets the filter policy of all levels. The last level gets no filters, because Pebble's Get ignores them
// there.
func (b *filterBudget) configure(p *pebble.Options) {
	b.maxKeys = (p.CacheSize - residentMemTables*int64(p.MemTableSize)) / filterCacheDivisor * 8 / bloomBitsPerKey
	p.Filters = map[string]pebble.FilterPolicy{bloomFilter.Name(): bloomFilter} // for sstables written by earlier releases
	for level := range numLevels - 1 {
		p.Levels[level].FilterPolicy = optionalFilter{b, level}
	}
	p.Levels[numLevels-1].FilterPolicy = pebble.NoFilterPolicy
}

// optionalFilter is a pebble.FilterPolicy that writes a Bloom filter if the budget allows, and noFilter otherwise.
// Earlier releases do not recognize the policy's name, so they read these sstables without a filter.
type optionalFilter struct {
	budget *filterBudget
	level  int
}

// noFilter matches every key. It cannot be mistaken for a Bloom filter, which is always longer.
const noFilter = "\x00"

func (optionalFilter) Name() string { return "pipelinedht.OptionalBloomFilter" }

func (optionalFilter) MayContain(t pebble.FilterType, filter, key []byte) bool {
	return string(filter) == noFilter || bloomFilter.MayContain(t, filter, key)
}

func (f optionalFilter) NewWriter(t pebble.FilterType) pebble.FilterWriter {
	return &optionalFilterWriter{bloomFilter.NewWriter(t), f.budget.maxKeys - f.budget.cumulativeEntries[f.level].Load()}
}

type optionalFilterWriter struct {
	bloom     pebble.FilterWriter
	remaining int64 // keys that still fit the budget
}

func (w *optionalFilterWriter) AddKey(key []byte) {
	if isIndexEntry(key) { // the key index is only ever scanned
		return
	}
	if w.remaining--; w.remaining >= 0 {
		w.bloom.AddKey(key)
	}
}

func (w *optionalFilterWriter) Finish(dst []byte) []byte {
	if w.remaining < 0 {
		return append(dst, noFilter...)
	}
	return w.bloom.Finish(dst)
}
