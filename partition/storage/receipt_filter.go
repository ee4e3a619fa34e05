package storage

import (
	"context"
	"sync"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition/txn"
)

// receiptFilter is a Bloom filter of all receipts on disk. Each write with an idempotency key first looks for its receipt,
// and nearly always finds none. That is the worst case for Pebble: it searches the memtables and every level, of which
// the lower ones have no filters.
//
// A false negative would apply a write twice, so the filter only ever gains keys. Deleted receipts stay in it until
// it is rebuilt from the store. That happens when its false positives have cost about as much as a rebuild. It also starts
// that way, so a node that gets no such writes never has one.
type receiptFilter struct {
	mu             sync.Mutex
	current        bloomWords // nil matches every key
	next           bloomWords // not nil during a rebuild
	receipts       int        // found by the last rebuild
	falsePositives int        // since then
}

const (
	// A search of Pebble costs as much as a scan of scannedPerSearch receipts.
	scannedPerSearch  = 32
	minFalsePositives = 100

	// With receiptsPerWord, one in 200 lookups is a false positive. A rebuild sizes the filter by the count of the one
	// before. If that is too small, its false positives soon cause the next.
	receiptsPerWord = 4
	// minBloomWords take 4 MiB, and do for 5,000 writes a second.
	minBloomWords = 1 << 19
)

// receiptMarker starts the engine's key of a receipt, after the slot.
var receiptMarker = string(rune(kindHidden)) + txn.ReceiptPrefix[len(txn.HiddenPrefix):]

func isReceipt(key []byte) bool {
	return len(key) > prefixLen && string(key[slotLen:prefixLen+1]) == receiptMarker
}

// mayHave reports whether the store may have the key of a receipt. If it turns out not to, call missed.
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

// add adds the key of a receipt. Call it after the write to Pebble: then a rebuild either is under way, or will scan it.
func (f *receiptFilter) add(key []byte) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current.add(key)
	f.next.add(key)
}

// RefreshReceiptFilter rebuilds the Bloom filter of receipts, if that is worth it. Call it every few seconds. After an
// error the old filter stays, which is only slower.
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
