package storage_test

import (
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

// receiptBytes is the size of the value of a small receipt.
const receiptBytes = 50

func TestHiddenRecordsAreSeparateFromUserKeys(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		users := []string{"a", txn.HiddenPrefix[:len(txn.HiddenPrefix)-1], "\xff\xff"} // on both sides of the hidden ones
		hidden := []string{txn.IntentPrefix + "a", txn.ReceiptPrefix + "large", txn.ReceiptPrefix + "small"}
		commit(t, s, func(b *storage.Batch) {
			for i, key := range slices.Concat(users, hidden) {
				e := put(1, partition.Seq(i+1), key, "v")
				if e.Expires = 1; key == hidden[1] {
					e.Value = make([]byte, 1<<20)
				}
				b.Append(slot, e, 0)
			}
		})

		var got []string
		add := func(key []byte, _ partition.Record) bool { got = append(got, string(key)); return true }
		expect := func(what string, err error, want ...string) {
			t.Helper()
			if err != nil || !slices.Equal(got, want) {
				t.Errorf("%s: got %q, %v; want %q", what, got, err, want)
			}
			got = nil
		}

		expect("Keys", s.Keys(slot, nil, add), users...)
		_, err := s.Scan(1, storage.Cursor{}, func(at storage.Cursor, _ partition.Origin, r partition.Record) bool { return add(at.Key, r) })
		expect("Scan", err, users...)
		err = s.Expiries(slot, storage.Expiry{}, 2, func(_ partition.Time, key []byte) (bool, error) { return add(key, partition.Record{}), nil })
		expect("Expiries", err, users...)
		if keys, _ := s.Usage(slot); keys != int64(len(users)) {
			t.Errorf("Usage: %d keys, want %d", keys, len(users))
		}

		expect("Hidden", s.Hidden(slot, nil, nil, add), hidden...)
		expect("the intents", s.Hidden(slot, []byte(txn.IntentPrefix), []byte(txn.ReceiptPrefix), add), hidden[0])

		expect("DeleteHidden", s.DeleteHidden(slot, [][]byte{[]byte(hidden[1])}))
		expect("Hidden after a delete", s.Hidden(slot, nil, nil, add), hidden[0], hidden[2])
		commit(t, s, func(b *storage.Batch) { b.Drop(1, 0, slot) })
		expect("Hidden after Drop", s.Hidden(slot, nil, nil, add))
	})
}

func TestReclaimFreesDeletedReceipts(t *testing.T) {
	const keys, valueBytes, receipts = 10_000, 100, 40_000
	for _, restart := range []bool{false, true} {
		m := newMeasured(t)
		m.load("a/", keys, valueBytes)
		m.load(txn.ReceiptPrefix, receipts, receiptBytes)
		m.settle()
		if m.unload(txn.ReceiptPrefix, receipts); restart {
			m.restart()
		}
		m.reclaimTo(keys * (keyBytes + valueBytes) * 3 / 2)
	}
}

func TestEstimatedUsageLeavesOutHiddenRecords(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slots := createSlots(t, s, 3)
	load(t, s, slots[:1], "a/", 10_000, 90)
	load(t, s, slots[1:2], txn.ReceiptPrefix, 50_000, receiptBytes)
	closeStore(t, s)
	s = openNoCleanup(t, fs)
	load(t, s, slots[2:], "b/", 72, 1<<20) // so that the store is too large to be counted
	closeStore(t, s)
	s = open(t, fs)
	expectUsage(t, s, slots[0], 10_000, 10_000*(keyBytes+90), 30)
	expectUsage(t, s, slots[1], 0, 0, 0)
}
