package storage_test

import (
	"context"
	"fmt"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

func valueOfSize(key string, size int) partition.KeyState {
	return partition.KeyState{Key: []byte(key), Found: true, Timestamp: 1, Value: make([]byte, size)}
}

// shrinkUntilUnread overwrites a large value with a small one, until such a write needs no read any more.
func shrinkUntilUnread(t *testing.T, s *storage.Store, slot storage.Slot, key string) {
	t.Helper()
	small := valueOfSize(key, 1)
	for writes := 0; len(s.AppendReads(nil, slot, small)) > 0; writes++ {
		if writes == 2000 {
			t.Fatal("each write of the key still reads")
		}
		commit(t, s, func(b *storage.Batch) { b.Put(slot, small) })
		must(t, s.RefreshSegmentFilter(t.Context()))
	}
}

func censusOf(t *testing.T, fs vfs.FS) storagetest.Census {
	t.Helper()
	census, err := storagetest.TakeCensus(fs, dir)
	must(t, err)
	return census
}

func TestOverwriteNeedsNoReadOnceLargeValueHasShrunk(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) { b.Put(slot, valueOfSize("k", 2*storage.SegmentBytes)) })

	shrinkUntilUnread(t, s, slot, "k")
	closeStore(t, s)

	if len(open(t, fs).AppendReads(nil, slot, valueOfSize("k", 1))) > 0 {
		t.Error("after a restart the key is read again")
	}
}

// The keys are those of tests/testdata/store.sh.
func TestSegmentFilterIsRebuiltForStoreOfEachRelease(t *testing.T) {
	const partitions, shrunk = 8, "size-300000"
	archives, err := filepath.Glob("../../tests/testdata/*.tar.gz")
	if len(archives) == 0 {
		t.Fatal("there are no stores: ", err)
	}

	for _, archive := range archives {
		t.Run(filepath.Base(archive), func(t *testing.T) {
			fs := unpackStore(t, archive)
			before := censusOf(t, fs)
			s := openNoCleanup(t, fs)
			replicas, err := s.Replicas(1)
			must(t, err)
			slotOf := func(key string) storage.Slot { return replicas[partition.Of([]byte(key), partitions)].Slot }

			shrinkUntilUnread(t, s, slotOf(shrunk), shrunk)
			closeStore(t, s)

			s = openNoCleanup(t, fs)
			for _, key := range []string{"size-65535", "size-65536", "size-65537"} {
				commit(t, s, func(b *storage.Batch) { b.Put(slotOf(key), valueOfSize(key, 1)) })
			}
			closeStore(t, s)

			if got, want := censusOf(t, fs), (storagetest.Census{Marks: before.Marks - 1}); got != want {
				t.Errorf("%+v has become %+v, want %+v", before, got, want)
			}
		})
	}
}

// unpackStore returns a file system with the store of a release's standalone node, converted if need be.
func unpackStore(t *testing.T, archive string) vfs.FS {
	t.Helper()
	fs := vfs.NewMem()
	_, err := vfs.Clone(vfs.Default, fs, filepath.Join(harness.Unpack(t, archive), "alone", "store"), dir)
	must(t, err)

	isLegacy, err := storage.IsLegacy(fs, dir)
	must(t, err)
	if isLegacy {
		fs.TestingSetDiskUsage(vfs.DiskUsage{TotalBytes: 1 << 30, AvailBytes: 1 << 30})
		must(t, fs.Rename(dir, "legacy"))
		_, err := storage.ConvertLegacy("legacy", options(fs), func(string, []byte) ([]byte, error) { return nil, nil })
		must(t, err)
	}
	return fs
}

func TestOverwrittenLargeValuesLeakNoSegmentsAfterFilterRebuild(t *testing.T) {
	for _, tt := range []struct{ fromRecords, restarts bool }{{false, false}, {false, true}, {true, false}, {true, true}} {
		fs := vfs.NewMem()
		s := openNoCleanup(t, fs)
		slot := create(t, s, 1, 0)
		var keys []string
		values := func(name string) func(*storage.Batch) {
			return func(b *storage.Batch) {
				for _, size := range []int{storage.SegmentBytes, storage.SegmentBytes + 1} {
					key := fmt.Sprint(name, size)
					keys = append(keys, key)
					b.Put(slot, valueOfSize(key, size))
				}
			}
		}

		commit(t, s, values("before"))
		commit(t, s, values(txn.IntentPrefix))
		straddling := s.NewBatch()
		values("around")(straddling)
		must(t, s.RebuildSegmentFilter(t.Context(), tt.fromRecords, func() { commit(t, s, values("during")) }))
		must(t, straddling.Commit())

		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		if s.RebuildSegmentFilter(cancelled, tt.fromRecords, func() {}) == nil {
			t.Error("a cancelled rebuild has succeeded")
		}
		if tt.restarts {
			closeStore(t, s)
			s = openNoCleanup(t, fs)
		}

		commit(t, s, func(b *storage.Batch) {
			values("in the same batch")(b)
			for _, key := range keys {
				b.Put(slot, valueOfSize(key, 1))
			}
		})
		closeStore(t, s)
		if n := censusOf(t, fs).Segments; n != 0 {
			t.Errorf("%+v: %d segments are left", tt, n)
		}
	}
}
