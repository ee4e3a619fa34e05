package storage

import (
	"bytes"
	"sync"

	"github.com/cockroachdb/pebble/v2"
)

// indexGaps remembers ranges of the key index that have no entry, so that scans can seek past them.
//
// Pebble steps over each deleted key until a compaction has dropped it. The consumer of a queue lists the first key of a
// prefix and deletes it, so each of its listings would step over all that it has consumed lately. A scan that meets many
// deleted keys at its start therefore notes a gap there. Each later scan skips the gap, and extends it to the first entry
// that it finds. A commit that sets an entry within a gap ends the gap there.
//
// A commit may come between a scan's read and its extension. So the scan announces a limit before it reads, and commits
// lower that too.
type indexGaps struct {
	mu   sync.Mutex
	gaps []*indexGap // oldest first
}

// indexGap is a range [start, end) of the engine's keys. Invariant: no finished commit has left an entry in it.
type indexGap struct {
	start, end []byte
	limit      []byte // how far the scan that is extending it may do so, at least end; nil if there is no such scan
}

const (
	// maxIndexGaps is small, because each new entry is compared with all gaps.
	maxIndexGaps = 32
	// minGapKeys is how many of Pebble's internal keys a scan must step over to note a gap.
	minGapKeys = 256
)

// scanIndex is scan for the key index.
func (d *diskEngine) scanIndex(lower, upper []byte, f func(k, v []byte) (more bool, err error)) error {
	start, gap := d.gaps.skip(lower, upper)
	if bytes.Compare(start, upper) >= 0 {
		return nil
	}

	return d.scanObserved(start, upper, f, func(it *pebble.Iterator) {
		switch {
		case gap == nil:
			if it.Stats().InternalStats.PointCount >= minGapKeys {
				d.gaps.add(lower)
			}
		case it.Error() != nil:
			d.gaps.extend(gap, start)
		case it.Valid():
			d.gaps.extend(gap, it.Key())
		default:
			d.gaps.extend(gap, upper)
		}
	})
}

// skip returns where a scan of [lower, upper) can start. If it also returns a gap, the caller must call extend.
func (g *indexGaps) skip(lower, upper []byte) (start []byte, toExtend *indexGap) {
	g.mu.Lock()
	defer g.mu.Unlock()
	gap := g.findLocked(lower)
	switch {
	case gap == nil:
		return lower, nil
	case gap.limit != nil || bytes.Compare(gap.end, upper) >= 0:
		return gap.end, nil
	}
	gap.limit = bytes.Clone(upper)
	return gap.end, gap
}

// findLocked returns a gap that contains key or ends at it, or nil.
func (g *indexGaps) findLocked(key []byte) *indexGap {
	for _, gap := range g.gaps {
		if bytes.Compare(gap.start, key) <= 0 && bytes.Compare(key, gap.end) <= 0 {
			return gap
		}
	}
	return nil
}

// add notes an empty gap, for the next scan to extend.
func (g *indexGaps) add(start []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.findLocked(start) != nil {
		return
	}
	if len(g.gaps) == maxIndexGaps {
		g.gaps = g.gaps[1:]
	}
	start = bytes.Clone(start)
	g.gaps = append(g.gaps, &indexGap{start: start, end: start})
}

// extend records that a scan from the gap's end has found no entry before first.
func (g *indexGaps) extend(gap *indexGap, first []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	gap.end = lowerOf(gap.limit, first)
	gap.limit = nil
}

// endAt ends the gaps in which an entry was set. Call it after the write to Pebble.
func (g *indexGaps) endAt(key []byte) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, gap := range g.gaps {
		if bytes.Compare(gap.start, key) <= 0 {
			gap.end = lowerOf(gap.end, key)
			gap.limit = lowerOf(gap.limit, key)
		}
	}
}

// lowerOf returns bound, or a copy of key if that is lower. Nothing is lower than nil.
func lowerOf(bound, key []byte) []byte {
	if bytes.Compare(key, bound) < 0 {
		return bytes.Clone(key)
	}
	return bound
}
