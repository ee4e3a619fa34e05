package storage_test

import (
	"strings"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

func TestADeleteTouchesTheListOfTombstonesOnlyIfThereAreAny(t *testing.T) {
	everywhere(t, func(t *testing.T, s *storage.Store) {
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
