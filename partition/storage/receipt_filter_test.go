package storage_test

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

func receiptKey(i int) string { return fmt.Sprint(txn.ReceiptPrefix, i) }

// setReceipts stores or deletes the receipts in [from, to).
func setReceipts(t *testing.T, s *storage.Store, slot storage.Slot, from, to int, found bool) {
	t.Helper()
	commit(t, s, func(b *storage.Batch) {
		for i := from; i < to; i++ {
			b.Put(slot, partition.KeyState{Key: []byte(receiptKey(i)), Found: found, Timestamp: 1, Value: []byte("r")})
		}
	})
}

func expectReceipts(t *testing.T, s *storage.Store, slot storage.Slot, from, to int, want string) {
	t.Helper()
	for i := from; i < to; i++ {
		if got := valueOf(t, s, slot, receiptKey(i)); got != want {
			t.Fatalf("slot %d, receipt %d: got %q, want %q", slot, i, got, want)
		}
	}
}

func refreshFilter(t *testing.T, s *storage.Store) {
	t.Helper()
	if err := s.RefreshReceiptFilter(t.Context()); err != nil {
		t.Error(err)
	}
}

func TestFilterAvoidsLookupsOfAbsentTransactionReceipts(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	expectMisses := func(when string, from, to, want int) {
		t.Helper()
		before := s.ReceiptMisses()
		if expectReceipts(t, s, slot, from, to, "-"); s.ReceiptMisses()-before != want {
			t.Errorf("%s: %d searches, want %d", when, s.ReceiptMisses()-before, want)
		}
	}
	setReceipts(t, s, slot, 0, 1000, true)
	refreshFilter(t, s)
	expectMisses("before any was looked for", 1000, 2000, 1000)
	refreshFilter(t, s)
	expectMisses("with the filter", 1000, 2000, 0)
	setReceipts(t, s, slot, 0, 500, false)
	expectMisses("deleted since", 0, 500, 500)
	refreshFilter(t, s)
	expectMisses("deleted before the rebuild", 0, 500, 0)
	expectReceipts(t, s, slot, 500, 1000, "r")
}

func TestReceiptFilterHasAllGenerationsAfterRestart(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slots := []storage.Slot{create(t, s, 1, 0), create(t, s, 1, 7), create(t, s, 2, 0)}
	for _, slot := range slots {
		setReceipts(t, s, slot, 0, 10, true)
	}
	closeStore(t, s)
	s = open(t, fs)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	for _, ctx := range []context.Context{cancelled, t.Context()} { // an unfinished rebuild must not be used
		s.OutdateReceiptFilter()
		if err := s.RefreshReceiptFilter(ctx); (err == nil) != (ctx.Err() == nil) {
			t.Errorf("with a context that has %v: got %v", ctx.Err(), err)
		}
		for _, slot := range slots {
			expectReceipts(t, s, slot, 0, 10, "r")
		}
	}
}

func TestReceiptFilterKeepsReceiptsWrittenDuringRebuild(t *testing.T) {
	s := open(t, vfs.NewMem())
	first, last := create(t, s, 1, 0), create(t, s, 1, 1)
	setReceipts(t, s, last, 0, 5000, true) // so that a rebuild goes on for long after it has scanned the first
	ctx, stop := context.WithCancel(t.Context())
	var rebuilding sync.WaitGroup
	defer rebuilding.Wait()
	defer stop()
	for range 2 {
		rebuilding.Go(func() {
			for ctx.Err() == nil {
				s.OutdateReceiptFilter()
				refreshFilter(t, s)
			}
		})
	}
	for i := range 300 {
		setReceipts(t, s, first, i, i+1, true)
		expectReceipts(t, s, first, 0, i+1, "r")
	}
}
