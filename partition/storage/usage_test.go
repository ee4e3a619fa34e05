package storage_test

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

func expectUsage(t *testing.T, s *storage.Store, slot storage.Slot, wantKeys, wantBytes, percent int64) {
	t.Helper()
	near := func(got, want int64) bool { return max(got-want, want-got) <= want*percent/100 }
	if keys, bytes := s.Usage(slot); !near(keys, wantKeys) || !near(bytes, wantBytes) {
		t.Errorf("slot %d: %d keys and %d bytes, want %d and %d within %d %%", slot, keys, bytes, wantKeys, wantBytes, percent)
	}
}

func TestSmallStoreReportsKeyCountAndBytesPerReplica(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slots := createSlots(t, s, 2)
		expectUsage(t, s, slots[0], 0, 0, 0)
		for range 3 {
			load(t, s, slots, "a/", 1000, 90)
			expectUsage(t, s, slots[0], 500, 500*(keyBytes+90), 0)
		}
		load(t, s, slots, "b/", 2, 1<<20)
		expectUsage(t, s, slots[0], 501, 500*(keyBytes+90)+1<<20, 1)
		unload(t, s, slots, "b/", 2)
		unload(t, s, slots, "a/", 400)
		commit(t, s, func(b *storage.Batch) { b.Append(slots[0], remove(1, 1, string(nthKey("a/", 400)), true), 0) })
		if keys, _ := s.Usage(slots[0]); keys != 299 {
			t.Errorf("%d keys after deletes, want 299", keys)
		}
		commit(t, s, func(b *storage.Batch) { b.Drop(1, 0, slots[0]) })
		expectUsage(t, s, slots[0], 0, 0, 0)
		expectUsage(t, s, slots[1], 300, 300*(keyBytes+90), 0)
	})
}

func TestUsageOfLargeStoreIsEstimated(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slots := createSlots(t, s, 4)
	load(t, s, slots, "a/", 20_000, 90)
	load(t, s, slots, "b/", 72, 1<<20)
	inBatches(t, s, 20_000, func(b *storage.Batch, i int) { b.Append(slots[0], put(1, partition.Seq(i+1), "hits", "1"), 0) })
	unload(t, s, slots, "a/", 8000)
	closeStore(t, s)
	s = open(t, fs)
	for _, slot := range slots {
		expectUsage(t, s, slot, 3018, 3000*(keyBytes+90)+18<<20, 10)
	}
}
