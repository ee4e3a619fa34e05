package storage_test

import (
	"slices"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// A write that keeps the TTL ends one expiry and begins an equal one. If the index lost it, nothing would ever delete
// the value unless it is read.
func TestExpiryIndexHasOnlyTheCurrentExpiry(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		var previous partition.Time
		for i, expires := range []partition.Time{100, 100, 200} {
			e := put(1, partition.Seq(i+1), "session", "v")
			e.Ended = previous
			e.Expires = expires
			commit(t, s, func(b *storage.Batch) { b.Append(slot, e, 0) })

			var indexed []partition.Time
			must(t, s.Expiries(slot, storage.Expiry{}, 1000, func(at partition.Time, _ []byte) (bool, error) {
				indexed = append(indexed, at)
				return true, nil
			}))
			if !slices.Equal(indexed, []partition.Time{expires}) {
				t.Errorf("after a change from %d to %d, the index has %v", previous, expires, indexed)
			}
			previous = expires
		}
	})
}
