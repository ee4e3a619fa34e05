package storage

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
)

// A table's Bloom filter saves a Get two reads of 4 KiB. But it is one block for the whole table, up to
// hundreds of KiB, so it pays only while it stays cached. With 100 GB of values of 100 bytes the filters above
// the last level take 150 MB. So levels get filters from the top down, as far as these fit a share of the
// cache. Pebble takes its options once, and the store grows. So the choice is made for each table.
const (
	bloomFilter        = bloom.FilterPolicy(bloomBitsPerKey)
	bloomBitsPerKey    = 10
	filterCacheDivisor = 3
)

// numLevels is the number of Pebble's levels.
const numLevels = len(pebble.Options{}.Levels)

// filterBudget says how many keys may have a filter.
type filterBudget struct {
	maxKeys int64
	// cumulativeEntries is how many entries each level has together with those above it. The inventory sets it.
	cumulativeEntries [numLevels]atomic.Int64
}

// configure gives filters to all levels but the last one, whose filters Get does not use.
func (b *filterBudget) configure(p *pebble.Options) {
	b.maxKeys = (p.CacheSize - residentMemTables*int64(p.MemTableSize)) / filterCacheDivisor * 8 / bloomBitsPerKey
	p.Filters = map[string]pebble.FilterPolicy{bloomFilter.Name(): bloomFilter} // for tables of earlier releases
	for level := range numLevels - 1 {
		p.Levels[level].FilterPolicy = optionalFilter{b, level}
	}
	p.Levels[numLevels-1].FilterPolicy = pebble.NoFilterPolicy
}

// optionalFilter is a Bloom filter, or else noFilter. Earlier releases do not know its name, and read such a
// table without a filter.
type optionalFilter struct {
	budget *filterBudget
	level  int
}

// noFilter lets every key pass. Any Bloom filter is longer.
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
