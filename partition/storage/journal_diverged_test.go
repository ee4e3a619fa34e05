package storage_test

import (
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// The copied block ends at the sequence where this replica's log begins, but in another term. If the journal continued
// it, an incremental backup would get the keys of the other history, and miss those of this one.
func TestJournalDoesNotContinueHistoryCopiedFromDivergedReplica(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		other := newJournaled(t, s, 0)
		other.write(1, "x", "y")
		other.trim(0)
		block := other.blocks()[0]

		j := newJournaled(t, s, 1)
		j.write(2, "a", "b")
		commit(t, s, func(b *storage.Batch) {
			b.Trim(j.slot, 2)
			b.PutJournalBlock(j.slot, block)
		})
		j.write(2, "c", "d")
		j.trim(0)
		j.expectLost(partition.EntryID{})
		j.expectKnown(entryID(2, 2))
	})
}
