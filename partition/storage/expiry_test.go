package storage_test

import (
	"slices"
	"strings"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// A write that keeps the TTL has the same old and new expiry. If it removed the index entry, only a read would ever
// delete the value.
func TestExpiryIndexHasOnlyTheCurrentExpiry(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		var previous partition.Time
		for i, expires := range []partition.Time{100, 100, 200} {
			e := put(1, partition.Seq(i+1), "session", "v")
			e.PreviousExpiry = previous
			e.Expires = expires
			commit(t, s, func(b *storage.Batch) { b.Append(slot, e, 0) })

			indexed := indexedExpiries(t, s, slot)
			if !slices.Equal(indexed, []partition.Time{expires}) {
				t.Errorf("after a change from %d to %d, the index has %v", previous, expires, indexed)
			}
			previous = expires
		}
	})
}

// A plain put does not know which expiry it replaces, so its Entry.PreviousExpiry is 0. Neither do the writes of a transfer.
func TestInMemoryStoreRemovesExpiryEntryOfReplacedValue(t *testing.T) {
	state := func(value string, expires partition.Time) partition.KeyState {
		record := partition.Record{Timestamp: 1, Value: []byte(value), Expires: expires}
		return partition.KeyState{Key: []byte("session"), Found: true, Record: record}
	}
	large := strings.Repeat("x", storage.SegmentBytes+1)
	deleted := partition.KeyState{Key: []byte("session")}

	for name, c := range map[string]struct {
		writes []partition.KeyState
		want   []partition.Time
	}{
		"put, renew, put, renew": {[]partition.KeyState{state("a", 0), state("a", 100), state("b", 0), state("b", 200)}, []partition.Time{200}},
		"same expiry":            {[]partition.KeyState{state("a", 100), state("b", 100)}, []partition.Time{100}},
		"large values":           {[]partition.KeyState{state(large, 100), state(large, 0)}, nil},
		"delete":                 {[]partition.KeyState{state("a", 100), deleted}, nil},
	} {
		for _, writesPerCommit := range []int{1, len(c.writes)} {
			s, err := storage.Open(inMemory())
			must(t, err)
			slot := create(t, s, 1, 0)

			for writes := range slices.Chunk(c.writes, writesPerCommit) {
				commit(t, s, func(b *storage.Batch) {
					for _, write := range writes {
						b.Put(slot, write)
					}
				})
			}

			if got := indexedExpiries(t, s, slot); !slices.Equal(got, c.want) {
				t.Errorf("%s, %d writes per commit: the index has %v, want %v", name, writesPerCommit, got, c.want)
			}
			closeStore(t, s)
		}
	}
}

func indexedExpiries(t *testing.T, s *storage.Store, slot storage.Slot) (indexed []partition.Time) {
	t.Helper()
	must(t, s.Expiries(slot, storage.Expiry{}, 1000, func(at partition.Time, _ []byte) (bool, error) {
		indexed = append(indexed, at)
		return true, nil
	}))
	return indexed
}
