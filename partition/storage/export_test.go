package storage

import (
	"math"

	"github.com/cockroachdb/pebble/v2"
)

// Walked returns how many entries a scan of a replica's records steps over, deleted ones included.
func (s *Store) Walked(slot Slot) (entries uint64, err error) {
	it, err := s.engine.(*diskEngine).db.NewIter(&pebble.IterOptions{
		LowerBound: appendPrefix(nil, slot, kindData), UpperBound: appendPrefix(nil, slot, kindData+1),
	})
	if err != nil {
		return 0, err
	}
	for it.First(); it.Valid(); it.Next() {
	}
	return it.Stats().InternalStats.PointCount, it.Close()
}

// Flush flushes the memtable.
func (s *Store) Flush() error { return s.engine.(*diskEngine).db.Flush() }

// Compacting returns how many bytes the running compactions have written.
func (s *Store) Compacting() int64 {
	return s.engine.(*diskEngine).db.Metrics().Compact.InProgressBytes
}

// ReceiptMisses returns how often Pebble was searched in vain for a receipt since the last rebuild of the filter.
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
