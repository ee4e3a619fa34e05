package storage

import (
	"context"
	"errors"
	"io"
	"math"

	"github.com/cockroachdb/pebble/v2"
)

// Walked returns how many entries a scan of a replica's records steps over, deleted ones included.
func (s *Store) Walked(slot Slot) (entries uint64, err error) {
	return s.walked(appendPrefix(nil, slot, kindData), appendPrefix(nil, slot, kindData+1))
}

func (s *Store) walked(lower, upper []byte) (entries uint64, err error) {
	it, err := s.engine.(*diskEngine).db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: upper})
	if err != nil {
		return 0, err
	}
	for it.First(); it.Valid(); it.Next() {
	}
	return it.Stats().InternalStats.PointCount, it.Close()
}

// ManifestLimit returns the size from which a store with these options begins a new manifest.
func ManifestLimit(o Options) int64 {
	p := pebbleOptions(o, new(failure))
	p.EnsureDefaults()
	return p.MaxManifestFileSize
}

// Flush flushes the memtable.
func (s *Store) Flush() error { return s.engine.(*diskEngine).db.Flush() }

// CompactAll moves all entries to the last level.
func (s *Store) CompactAll(ctx context.Context) error {
	return errors.Join(s.Flush(), s.engine.(*diskEngine).db.Compact(ctx, []byte{0}, []byte{0xff}, false))
}

// Compacting returns how many bytes the running compactions have written.
func (s *Store) Compacting() int64 {
	return s.engine.(*diskEngine).db.Metrics().Compact.InProgressBytes
}

// ReceiptMisses returns the receipt filter's false positives since its last rebuild.
func (s *Store) ReceiptMisses() int {
	f := &s.engine.(*diskEngine).receipts
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.falsePositives
}

// OutdateReceiptFilter makes the next RefreshReceiptFilter rebuild the filter.
func (s *Store) OutdateReceiptFilter() {
	f := &s.engine.(*diskEngine).receipts
	f.mu.Lock()
	defer f.mu.Unlock()
	f.falsePositives = math.MaxInt32
}

// IsCached reports whether the record cache has a key.
func (s *Store) IsCached(slot Slot, key string) bool {
	_, closer, _ := s.engine.(*diskEngine).cache.get(appendRecordKey(nil, slot, []byte(key)))
	return closer != nil
}

// AdvanceIndexAround is like AdvanceIndex, but calls meanwhile before the step's read, and again before its write.
func (s *Store) AdvanceIndexAround(maxBytes int, meanwhile func()) error {
	step := s.beginIndexStep(maxBytes)
	if step == nil {
		return nil
	}
	meanwhile()
	err := step.read(s)
	meanwhile()
	_, err = s.endIndexStep(step, err)
	return err
}

// IndexWalked is Walked for the key index.
func (s *Store) IndexWalked() (entries uint64, err error) { return s.walked(s.index.Load().bounds()) }

// IndexSteps returns the number of entries that key index scans have visited, including deleted entries.
func (s *Store) IndexSteps() uint64 { return s.engine.(*diskEngine).indexSteps.Load() }

// BlockCacheUse returns the number of blocks in the block cache, and the number of lookups so far.
func (s *Store) BlockCacheUse() (blocks, lookups int64) {
	m := s.engine.(*diskEngine).db.Metrics().BlockCache
	return m.Count, m.Hits + m.Misses
}

// FailedCompactions returns the number of compactions that have failed since Open.
func (s *Store) FailedCompactions() int64 {
	return s.engine.(*diskEngine).db.Metrics().Compact.FailedCount
}

// RebuildSegmentFilter rebuilds the segment filter from the records or the segments, and calls afterScan for each
// replica.
func (s *Store) RebuildSegmentFilter(ctx context.Context, fromRecords bool, afterScan func()) error {
	return s.rebuildSegmentFilter(ctx, func(ctx context.Context, slot Slot, marks *segmentMarks) error {
		defer afterScan()
		if fromRecords {
			return s.markFromRecords(ctx, slot, marks)
		}
		return s.markFromSegments(ctx, slot, marks)
	})
}

// Tombstones is IndexedTombstones without the stale entries.
func (r reader) Tombstones(s Slot, after []byte, f func(key []byte) bool) error {
	var readErr error
	err := r.IndexedTombstones(s, after, func(key []byte) bool {
		rec, _, closer, err := r.Get(s, key, 0)
		readErr = errors.Join(err, closer.Close())
		return readErr == nil && (!rec.Tombstone || f(key))
	})
	return errors.Join(err, readErr)
}

// WALBytes returns how much a start after a crash would replay.
func (s *Store) WALBytes() uint64 { return s.engine.(*diskEngine).db.Metrics().WAL.Size }

// CountLookups calls f, and returns the number of point lookups that reached Pebble. f must be the store's only user.
func (s *Store) CountLookups(f func()) int {
	d := s.engine.(*diskEngine)
	counter := &lookupCounter{Reader: d.from}
	d.from = counter
	f()
	d.from = counter.Reader
	return counter.lookups
}

type lookupCounter struct {
	pebble.Reader
	lookups int
}

func (c *lookupCounter) Get(key []byte) ([]byte, io.Closer, error) {
	c.lookups++
	return c.Reader.Get(key)
}
