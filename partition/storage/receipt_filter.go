package storage

import (
	"context"
	"sync"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition/txn"
)

// receiptFilter is a Bloom filter of all receipts (stored transaction outcomes) on disk. Each write with an idempotency
// key first looks up its receipt, which almost never exists. A miss is Pebble's worst case: it searches the memtables
// and every level, and the lower levels have no filters.
//
// A false negative would apply a write twice, so keys are never removed. Deleted receipts stay in the filter until it
// is rebuilt from the store, which happens once false positives have cost about as much as a rebuild. The same rule
// triggers the first build, so a node that sees no idempotency keys never allocates the filter.
type receiptFilter struct {
	mu             sync.Mutex
	current        bloomWords // nil matches every key
	next           bloomWords // not nil during a rebuild
	receipts       int        // number of receipts that the last rebuild found
	falsePositives int        // false positives since the last rebuild
}

const (
	// One Pebble lookup costs about as much as scanning scannedPerSearch receipts.
	scannedPerSearch  = 32
	minFalsePositives = 100

	// receiptsPerWord gives a false positive rate of 1 in 200. A rebuild sizes the filter from the previous rebuild's
	// receipt count. If the filter turns out too small, its false positives soon trigger another rebuild.
	receiptsPerWord = 4
	// minBloomWords is the minimum filter size: 4 MiB, enough for 5,000 writes a second.
	minBloomWords = 1 << 19
)

// receiptMarker is the prefix that follows the slot in the engine key of every receipt.
var receiptMarker = string(rune(kindHidden)) + txn.ReceiptPrefix[len(txn.HiddenPrefix):]

func isReceipt(key []byte) bool {
	return len(key) > prefixLen && string(key[slotLen:prefixLen+1]) == receiptMarker
}

// mayHave reports whether a receipt may exist. If the lookup then finds nothing, the caller must count the false
// positive with f.missed.
func (f *receiptFilter) mayHave(key []byte) bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.current == nil || f.current.has(key)
}

func (f *receiptFilter) missed() {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.falsePositives++
}

// add adds a receipt's key to the filter. Call it after the write to Pebble, so that a rebuild cannot miss the key: a
// running rebuild gets it from add, and a later rebuild finds it in the store.
func (f *receiptFilter) add(key []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current.add(key)
	f.next.add(key)
}

// RefreshReceiptFilter rebuilds the Bloom filter of receipts if it has had enough false positives. Call it every few
// seconds. After an error the old filter remains in use, which affects only performance.
func (s *Store) RefreshReceiptFilter(ctx context.Context) error {
	d, onDisk := s.engine.(*diskEngine)
	if !onDisk || !d.receipts.beginRebuild() {
		return nil
	}

	f := &d.receipts
	count := 0
	err := s.scanReceipts(ctx, func(key []byte) {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.next.add(key)
		count++
	})

	f.mu.Lock()
	defer f.mu.Unlock()
	if err == nil {
		f.current = f.next
		f.receipts = count
	}
	f.next = nil
	f.falsePositives = 0
	return err
}

func (f *receiptFilter) beginRebuild() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.next != nil || f.falsePositives < minFalsePositives+f.receipts/scannedPerSearch {
		return false
	}
	f.next = make(bloomWords, max(minBloomWords, f.receipts/receiptsPerWord))
	return true
}

// scanReceipts calls f with the engine's keys of the receipts in all generations.
func (s *Store) scanReceipts(ctx context.Context, f func(key []byte)) error {
	replicas, err := s.scanCatalog(appendPrefix(nil, nodeSlot, kindCatalog), appendPrefix(nil, nodeSlot, kindCatalog+1))
	if err != nil {
		return err
	}

	for _, r := range replicas {
		first := appendRecordKey(nil, r.Slot, []byte(txn.ReceiptPrefix))
		err := s.scan(first, appendPrefix(nil, r.Slot, kindHidden+1), func(key, _ []byte) (bool, error) {
			f(key)
			return true, ctx.Err()
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// bloomWords is a blocked Bloom filter: a key sets four bits of one word.
type bloomWords []uint64

// add does nothing if w is nil.
func (w bloomWords) add(key []byte) {
	if w != nil {
		word, bits := w.locate(key)
		*word |= bits
	}
}

func (w bloomWords) has(key []byte) bool {
	word, bits := w.locate(key)
	return *word&bits == bits
}

func (w bloomWords) locate(key []byte) (word *uint64, bits uint64) {
	hash := xxhash.Sum64(key)
	for range 4 {
		bits |= 1 << (hash % 64)
		hash /= 64
	}
	return &w[hash%uint64(len(w))], bits
}
