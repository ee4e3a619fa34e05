package storage_test

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// A compaction that runs out of space is postponed. The store keeps working, and deletes free the space.
func TestCompactionOutOfSpaceDoesNotFailStore(t *testing.T) {
	fs := vfs.NewMem()
	free := func(bytes uint64) {
		fs.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: bytes, TotalBytes: 100 << 30})
	}
	free(50 << 30)
	s := open(t, fs)
	slot := create(t, s, 1, 7)

	const values, valueBytes = 64, 1 << 20
	random := rand.NewChaCha8([32]byte{})
	value := make([]byte, valueBytes)
	key := func(i int) string { return fmt.Sprint("key", i) }
	last := partition.Seq(0)
	add := func(e *partition.Entry) {
		last++
		commit(t, s, func(b *storage.Batch) { b.Append(slot, e, last-1) })
	}

	for i := range values {
		if i == values*3/4 {
			// Compact now, so that the rest is too little for an automatic compaction. Pebble would retry that one
			// forever, ahead of ours.
			if err := s.Reclaim(t.Context(), true); err != nil {
				t.Fatal(err)
			}
		}
		random.Read(value)
		add(put(1, last+1, key(i), string(value)))
	}

	free(1 << 20)
	for range 10 {
		if err := s.Reclaim(t.Context(), true); err != nil {
			t.Fatal(err)
		}
	}

	for i := range values {
		add(remove(1, last+1, key(i), false))
	}

	const tries, logs = 100_000, 6 * 16 << 20 // WALs are recycled, not removed
	disk, _ := s.Sizes()
	for i := 0; i < tries && disk > logs; i++ {
		if err := s.Reclaim(t.Context(), true); err != nil {
			t.Fatal(err)
		}
		disk, _ = s.Sizes()
	}
	if disk > logs {
		t.Errorf("%d MiB are left of %d deleted values of 1 MiB", disk>>20, values)
	}
}
