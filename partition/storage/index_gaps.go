package storage

import (
	"bytes"
	"cmp"
	"slices"
	"sort"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// indexGaps remembers empty ranges of the key index, so that scans can seek past them.
//
// Pebble steps over each deleted key until a compaction drops it. Queue consumers list the first keys of a prefix and
// then delete them, so each listing would step over all recently consumed keys. A scan therefore records the longest
// run of deleted keys that it crossed as a gap. A commit that sets an entry within a gap splits the gap.
//
// A commit could add an entry after the scan has read a range but before the gap is recorded. The scan therefore first
// proposes the gap, so that concurrent commits shorten it, and then reads the range again before confirming the gap.
type indexGaps struct {
	mu       sync.Mutex
	gaps     []indexGap // sorted and disjoint; no gap contains an entry of a finished commit
	proposed *indexGap  // unconfirmed gap; one suffices, since a queue's consumers all cross the same run
	clock    uint64     // logical clock for indexGap.lastUsed
}

// indexGap is a range [start, end) of engine keys. The contents of start and end are immutable.
type indexGap struct {
	start, end []byte
	deleted    uint64 // approximate number of internal Pebble keys in the range
	lastUsed   uint64
}

const (
	// maxIndexGaps limits the number of gaps, and maxGapBytes the combined length of a gap's start and end keys.
	maxIndexGaps, maxGapBytes = 1024, 8 << 10
	// minGapKeys is the number of internal Pebble keys from which seeking past a gap is worthwhile.
	minGapKeys = 64
)

// scanIndex scans the key index, seeking past the ranges known to hold only deleted keys (gaps). If it crosses a long
// run of deleted keys, it may record a new gap.
func (d *diskEngine) scanIndex(lower, upper []byte, order Order, f func(k, v []byte) (more bool, err error)) error {
	run, err := d.scanAroundGaps(lower, upper, order, f)
	if err != nil || !d.gaps.propose(run) {
		return err
	}

	emptyUpTo := run.end
	_, err = d.scanAroundGaps(run.start, run.end, Ascending, func(k, _ []byte) (bool, error) {
		emptyUpTo = bytes.Clone(k)
		return false, nil
	})
	if err != nil {
		emptyUpTo = run.start
	}
	d.gaps.confirm(emptyUpTo)
	return err
}

// scanAroundGaps scans [lower, upper), skipping the known gaps. It returns the longest run of deleted keys that it
// stepped over, or a zero indexGap if no run had minGapKeys.
func (d *diskEngine) scanAroundGaps(
	lower, upper []byte, order Order, f func(k, v []byte) (more bool, err error),
) (longest indexGap, err error) {
	rest := uncoveredRanges{gaps: &d.gaps, lower: lower, upper: upper, order: order}
	from, to := rest.next()
	if from == nil {
		return longest, nil
	}

	it, err := d.db.NewIter(&pebble.IterOptions{LowerBound: from, UpperBound: to})
	if err != nil {
		return longest, readError(slotOf(lower), lower, err)
	}
	defer func() {
		d.indexSteps.Add(it.Stats().InternalStats.PointCount)
		if closeErr := it.Close(); err == nil && closeErr != nil {
			err = readError(slotOf(lower), lower, closeErr)
		}
	}()
	if err := d.failure.checkAfterRead(slotOf(lower)); err != nil {
		return longest, err
	}

	// Unlike Next, NextPrefix seeks past the old versions of a key that is deleted and written again and again.
	first, next := it.First, it.NextPrefix
	if order == Descending {
		first, next = it.Last, it.Prev
	}

	runs := deletedRuns{order: order, start: bytes.Clone(lower), end: bytes.Clone(upper)}
	for {
		for ok := first(); ok; ok = next() {
			runs.endAt(it.Key(), it)
			v, err := it.ValueAndErr()
			if err != nil {
				return longest, readError(slotOf(lower), it.Key(), err)
			}
			more, err := f(it.Key(), v)
			if !more || err != nil {
				return runs.longest, err
			}
		}
		if err := it.Error(); err != nil { // the next seek would clear it
			return longest, readError(slotOf(lower), from, err)
		}

		from, to = rest.next()
		if from == nil {
			runs.measure(runs.start, runs.end, it)
			return runs.longest, nil
		}
		it.SetBounds(from, to)
	}
}

// uncoveredRanges yields the parts of [lower, upper) that no gap covers.
type uncoveredRanges struct {
	gaps         *indexGaps
	lower, upper []byte // bounds of the remaining range
	order        Order
}

// next returns the next range that must be scanned, in scan order, or nil if none is left.
func (s *uncoveredRanges) next() (from, to []byte) {
	if s.order == Descending {
		from, to = s.gaps.lastUncoveredRange(s.lower, s.upper)
		s.upper = from
	} else {
		from, to = s.gaps.firstUncoveredRange(s.lower, s.upper)
		s.lower = to
	}
	return from, to
}

// deletedRuns finds the longest run of deleted keys that an iterator steps over.
type deletedRuns struct {
	order      Order
	start, end []byte // bounds of the range that the iterator has yet to scan
	steps      uint64 // the iterator's step count when the current run began
	longest    indexGap
}

// endAt ends the current run of deleted keys at a live key, and starts the next run beyond that key.
func (r *deletedRuns) endAt(key []byte, it *pebble.Iterator) {
	if r.order == Descending {
		r.measure(KeyAfter(key), r.end, it)
		r.end = append(r.end[:0], key...)
	} else {
		r.measure(r.start, key, it)
		r.start = append(append(r.start[:0], key...), 0)
	}
}

// measure counts the iterator's steps since the previous call as deleted keys in [start, end). It remembers that run if
// it is the longest so far and has at least minGapKeys.
func (r *deletedRuns) measure(start, end []byte, it *pebble.Iterator) {
	steps := it.Stats().InternalStats.PointCount
	deleted := steps - r.steps
	if deleted >= max(minGapKeys, r.longest.deleted) {
		r.longest = indexGap{start: bytes.Clone(start), end: bytes.Clone(end), deleted: deleted}
	}
	r.steps = steps
}

func (gap *indexGap) contains(key []byte) bool {
	return bytes.Compare(gap.start, key) <= 0 && bytes.Compare(key, gap.end) < 0
}

func (gap *indexGap) isWorthKeeping() bool {
	return gap.deleted >= minGapKeys && bytes.Compare(gap.start, gap.end) < 0 && len(gap.start)+len(gap.end) <= maxGapBytes
}

// firstUncoveredRange returns the first part of [lower, upper) that no gap covers, or nil.
func (g *indexGaps) firstUncoveredRange(lower, upper []byte) (from, to []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()

	from = lower
	for i := g.searchLocked(from); bytes.Compare(from, upper) < 0; i++ {
		if i == len(g.gaps) {
			return from, upper
		}
		gap := &g.gaps[i]
		if !gap.contains(from) {
			return from, lowerOf(gap.start, upper)
		}

		g.clock++
		gap.lastUsed = g.clock
		from = gap.end
	}
	return nil, nil
}

// lastUncoveredRange returns the last part of [lower, upper) that no gap covers, or nil.
func (g *indexGaps) lastUncoveredRange(lower, upper []byte) (from, to []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()

	to = upper
	firstAbove := sort.Search(len(g.gaps), func(i int) bool { return bytes.Compare(g.gaps[i].start, upper) >= 0 })
	for i := firstAbove - 1; bytes.Compare(lower, to) < 0; i-- {
		if i < 0 || bytes.Compare(g.gaps[i].end, lower) <= 0 {
			return lower, to
		}
		gap := &g.gaps[i]
		if bytes.Compare(gap.end, to) < 0 {
			return gap.end, to
		}

		g.clock++
		gap.lastUsed = g.clock
		to = gap.start
	}
	return nil, nil
}

// searchLocked returns the index of the first gap that ends above a key.
func (g *indexGaps) searchLocked(key []byte) int {
	return sort.Search(len(g.gaps), func(i int) bool { return bytes.Compare(g.gaps[i].end, key) > 0 })
}

// propose registers an unconfirmed gap. If it returns true, the caller must read the range again and then call confirm.
func (g *indexGaps) propose(gap indexGap) bool {
	if !gap.isWorthKeeping() {
		return false
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if g.proposed != nil {
		return false
	}
	g.proposed = new(gap)
	return true
}

// confirm records the part of the proposed gap below emptyUpTo, and merges it with any overlapping gaps.
func (g *indexGaps) confirm(emptyUpTo []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	gap := *g.proposed
	g.proposed = nil
	gap.end = lowerOf(gap.end, emptyUpTo)
	if !gap.isWorthKeeping() {
		return
	}

	first := g.searchLocked(gap.start)
	end := first
	for ; end < len(g.gaps) && bytes.Compare(g.gaps[end].start, gap.end) <= 0; end++ {
		old := &g.gaps[end]
		gap.start = lowerOf(gap.start, old.start)
		if old.contains(gap.end) {
			gap.end = old.end
		}
		gap.deleted += old.deleted
	}

	g.clock++
	gap.lastUsed = g.clock
	g.replaceLocked(first, end, gap)
}

// splitAt splits the gap that contains key, if any. Call it after the key's index entry has been written to Pebble.
//
// Each half is assumed to hold half of the deleted keys. As a range fills up again, its gaps therefore soon fall below
// minGapKeys and are dropped.
func (g *indexGaps) splitAt(key []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.proposed != nil && g.proposed.contains(key) {
		g.proposed.end = bytes.Clone(key)
	}
	i := g.searchLocked(key)
	if i == len(g.gaps) || !g.gaps[i].contains(key) {
		return
	}

	below := g.gaps[i]
	below.deleted /= 2
	above := below
	below.end = bytes.Clone(key)
	above.start = KeyAfter(key)
	g.replaceLocked(i, i+1, below, above)
}

// replaceLocked replaces g.gaps[first:end] with gaps, which may grow the list by at most one. If the list exceeds
// maxIndexGaps, the least recently used gap is evicted.
func (g *indexGaps) replaceLocked(first, end int, gaps ...indexGap) {
	gaps = slices.DeleteFunc(gaps, func(gap indexGap) bool { return !gap.isWorthKeeping() })
	g.gaps = slices.Replace(g.gaps, first, end, gaps...)
	if len(g.gaps) <= maxIndexGaps {
		return
	}

	oldest := slices.MinFunc(g.gaps, func(a, b indexGap) int { return cmp.Compare(a.lastUsed, b.lastUsed) })
	i := g.searchLocked(oldest.start)
	g.gaps = slices.Delete(g.gaps, i, i+1)
}

func lowerOf(a, b []byte) []byte {
	if bytes.Compare(a, b) < 0 {
		return a
	}
	return b
}
