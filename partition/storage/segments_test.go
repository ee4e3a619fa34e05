package storage_test

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// Replacing a large value deletes its segments, also after a restart.
func TestReplacedLargeValueLeavesNoSegments(t *testing.T) {
	const segmentPrefix = "\n" + "0000000000000001" + "07" // of slot 1
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) {
		for i, key := range []string{"becomes small", "becomes shorter", "goes"} {
			b.Append(slot, put(1, partition.Seq(i+1), key, strings.Repeat("v", 5*storage.SegmentBytes)), 0)
		}
	})
	closeStore(t, s)
	if n := strings.Count(dumpDB(t, fs), segmentPrefix); n != 15 {
		t.Fatalf("three values have %d segments, want 15", n)
	}
	s = openNoCleanup(t, fs)
	commit(t, s, func(b *storage.Batch) {
		b.Append(slot, put(1, 4, "becomes small", "v"), 0)
		b.Append(slot, put(1, 5, "becomes shorter", strings.Repeat("v", 2*storage.SegmentBytes)), 0)
		b.Append(slot, remove(1, 6, "goes", false), 0)
	})
	closeStore(t, s)
	if n := strings.Count(dumpDB(t, fs), segmentPrefix); n != 2 {
		t.Errorf("%d segments are left, want 2", n)
	}
}

func TestOverwritingOrDeletingMediumSizedValueLeaksNoSegment(t *testing.T) {
	const segmentPrefix = "\n" + "0000000000000001" + "07" // of slot 1
	medium, large := strings.Repeat("m", 30_000), strings.Repeat("l", 3*storage.SegmentBytes)
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) {
		for i, key := range []string{"becomes small", "goes", "grows and goes"} {
			b.Append(slot, put(1, partition.Seq(i+1), key, medium), 0)
		}
		b.Append(slot, put(1, 4, "becomes medium", large), 0)
	})
	closeStore(t, s)
	s = openNoCleanup(t, fs)
	commit(t, s, func(b *storage.Batch) {
		b.Append(slot, put(1, 5, "becomes small", "v"), 0)
		b.Append(slot, remove(1, 6, "goes", true), 0)
		b.Append(slot, put(1, 7, "grows and goes", large), 0)
		b.Append(slot, remove(1, 8, "grows and goes", false), 0)
		b.Append(slot, put(1, 9, "becomes medium", medium), 0)
	})
	closeStore(t, s)
	if n := strings.Count(dumpDB(t, fs), segmentPrefix); n != 1 {
		t.Errorf("%d segments are left, want 1", n)
	}
}

func TestKeyScanDoesNotReadMediumSizedValues(t *testing.T) {
	const values, size = 400, 30_000
	m := newMeasured(t)
	m.load("a/", values, size)
	m.settle()
	m.fs.BytesRead.Store(0)
	listed := 0
	for _, slot := range m.slots {
		err := m.Keys(slot, nil, func(_ []byte, rec partition.Record) bool {
			listed += len(rec.Value) + rec.LeftOut
			return true
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	if read := m.fs.BytesRead.Load(); listed != values*size || read > values*size/20 {
		t.Errorf("read %d bytes to list values of %d", read, listed)
	}
}
