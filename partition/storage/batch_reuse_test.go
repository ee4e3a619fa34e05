package storage_test

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition/storage"
)

// A batch caches the lengths of the values that it writes. Reset must clear them, because another batch may replace the
// values.
func TestReusedBatchLeaksNoSegmentsWhenOverwritingLargeValue(t *testing.T) {
	const segmentPrefix = "\n" + "0000000000000001" + "07" // of slot 1
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	reused := s.NewBatch()
	reused.Append(slot, put(1, 1, "k", strings.Repeat("v", 2*storage.SegmentBytes)), 0)
	must(t, reused.Commit())
	reused.Reset()
	commit(t, s, func(b *storage.Batch) {
		b.Append(slot, put(1, 2, "k", strings.Repeat("v", 3*storage.SegmentBytes)), 0)
	})
	reused.Append(slot, put(1, 3, "k", strings.Repeat("v", 2*storage.SegmentBytes)), 0)
	must(t, reused.Commit())
	closeStore(t, s)
	if n := strings.Count(dumpDB(t, fs), segmentPrefix); n != 2 {
		t.Errorf("%d segments are left, want 2", n)
	}
}
