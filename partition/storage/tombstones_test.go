package storage_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

func TestDeleteSkipsEmptyTombstoneIndex(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot, key := create(t, s, 1, 0), strings.Repeat("k", 1000)
		keysWritten := func() int {
			b := s.NewBatch()
			b.Put(slot, partition.KeyState{Key: []byte(key)})
			return b.Size() / len(key)
		}
		if got := keysWritten(); got != 1 {
			t.Errorf("without tombstones a delete writes %d keys, want 1", got)
		}
		commit(t, s, func(b *storage.Batch) { b.Append(slot, remove(1, 1, key, true), 0) })
		if got := keysWritten(); got != 2 {
			t.Errorf("the delete of a tombstone writes %d keys, want 2", got)
		}
	})
}

func TestTombstoneScanOmitsRewrittenAndSweptKeys(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	keys := []string{"a", "a\x00", "b", "c", "d", "e"}
	commit(t, s, func(b *storage.Batch) {
		for i, k := range keys {
			b.Append(slot, put(1, partition.Seq(i+1), k, "v"), 0)
		}
	})

	list := func(after string, limit int) (found []string) {
		err := s.Tombstones(slot, []byte(after), func(key []byte) bool {
			found = append(found, string(key))
			return len(found) < limit
		})
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
	if got := list("", 10); len(got) != 0 {
		t.Errorf("among live keys: %q", got)
	}

	commit(t, s, func(b *storage.Batch) {
		for i, k := range keys[:5] {
			b.Append(slot, remove(1, partition.Seq(7+i), k, true), 0)
		}
		b.Append(slot, put(1, 12, "b", "live again"), 0)
		b.Append(slot, remove(1, 13, "c", false), 0) // swept
		b.Append(slot, remove(1, 14, "e", false), 0)
	})

	for _, c := range []struct {
		after string
		limit int
		want  []string
	}{
		{"", 10, []string{"a", "a\x00", "d"}},
		{"", 2, []string{"a", "a\x00"}},
		{"a", 10, []string{"a\x00", "d"}},
		{"a\x00", 10, []string{"d"}},
		{"d", 10, nil},
	} {
		if got := list(c.after, c.limit); !slices.Equal(got, c.want) {
			t.Errorf("at most %d after %q: %q, want %q", c.limit, c.after, got, c.want)
		}
	}
}
