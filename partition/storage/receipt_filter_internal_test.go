package storage

import (
	"encoding/binary"
	"testing"
)

func TestReceiptFilterGrowsWithTheReceipts(t *testing.T) {
	const receipts, lookups = 2 * minBloomWords * receiptsPerWord, 10_000
	f := receiptFilter{receipts: receipts, falsePositives: receipts}
	f.beginRebuild()

	key := make([]byte, 0, 8)
	for i := range uint64(receipts) {
		f.next.add(binary.BigEndian.AppendUint64(key, i))
	}

	hits := 0
	for i := range uint64(lookups) {
		if f.next.has(binary.BigEndian.AppendUint64(key, receipts+i)) {
			hits++
		}
	}
	if hits > lookups/100 {
		t.Errorf("%d of %d lookups are false positives", hits, lookups)
	}
}
