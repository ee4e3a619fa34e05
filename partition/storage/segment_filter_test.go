package storage_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

func valueOfSize(key string, size int) partition.KeyState {
	return partition.KeyState{Key: []byte(key), Found: true, Record: partition.Record{Stamp: 1, Value: make([]byte, size)}}
}

func TestFormerLargeValueStopsCostingReads(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	small := valueOfSize("k", 1)
	commit(t, s, func(b *storage.Batch) { b.Put(slot, valueOfSize("k", 2*storage.SegmentBytes)) })

	for writes := 0; len(s.AppendReads(nil, slot, small)) > 0; writes++ {
		if writes == 2000 {
			t.Fatal("each write of the key still reads")
		}
		commit(t, s, func(b *storage.Batch) { b.Put(slot, small) })
		must(t, s.RefreshSegmentFilter(t.Context()))
	}
}

func TestRebuiltFilterLeaksNoSegments(t *testing.T) {
	const segmentPrefix = "\n" + "0000000000000001" + "07" // of slot 1
	for _, fromRecords := range []bool{false, true} {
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
		must(t, s.RebuildSegmentFilter(t.Context(), fromRecords, func() { commit(t, s, values("during")) }))
		must(t, straddling.Commit())

		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		if s.RebuildSegmentFilter(cancelled, fromRecords, func() {}) == nil {
			t.Error("a cancelled rebuild has succeeded")
		}

		commit(t, s, func(b *storage.Batch) {
			values("in the same batch")(b)
			for _, key := range keys {
				b.Put(slot, valueOfSize(key, 1))
			}
		})
		closeStore(t, s)
		if n := strings.Count(dumpDB(t, fs), segmentPrefix); n != 0 {
			t.Errorf("from records %t: %d segments are left", fromRecords, n)
		}
	}
}
