package storage_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

func TestScanResumesFromCursor(t *testing.T) {
	s := open(t, vfs.NewMem())
	slots := fillGeneration(t, s)
	commit(t, s, func(b *storage.Batch) { b.Append(slots[1], remove(12, 6, "1-3", true), 5) })
	if err := s.MoveReplicas(1, 2, map[partition.ID]partition.Origin{0: {}, 1: {Cluster: 5, Timestamp: 1003}, 2: {}, 3: {}}, nil); err != nil {
		t.Fatal(err)
	}
	other := create(t, s, 3, 0)
	commit(t, s, func(b *storage.Batch) { b.Append(other, put(1, 1, "of another generation", "v"), 0) })

	var want []string
	for p := range 3 {
		for k := range 5 {
			want = append(want, fmt.Sprintf("%d %d-%d %t %t", p, p, k, p == 1, p == 1 && k == 3))
		}
	}

	for pageSize := 1; pageSize <= len(want)+1; pageSize++ {
		var got []string
		var at storage.Cursor
		for seen := pageSize; seen == pageSize; {
			seen = 0
			_, err := s.Scan(2, at, func(next storage.Cursor, origin partition.Origin, r partition.Record) bool {
				got = append(got, fmt.Sprintf("%d %s %t %t", next.Partition, next.Key, origin.Cluster == 5, r.Tombstone))
				at = storage.Cursor{Partition: next.Partition, Key: append([]byte(nil), next.Key...)}
				seen++
				return seen < pageSize
			})
			if err != nil {
				t.Fatal(err)
			}
		}

		if strings.Join(got, "\n") != strings.Join(want, "\n") {
			t.Errorf("in pages of %d: %q, want %q", pageSize, got, want)
		}
	}
}
