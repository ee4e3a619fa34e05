package storage_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// compactedKeys lists the compacted keys that have changed since an entry, reading two at a time.
func compactedKeys(t *testing.T, s *storage.Store, slot storage.Slot, since partition.Seq) string {
	t.Helper()
	v := s.View(slot)
	defer v.Close()
	var all []string
	for after := []byte(nil); ; {
		keys, err := v.Compacted(slot, since, after, 2)
		if err != nil {
			t.Fatal(err)
		}
		if len(keys) == 0 {
			return strings.Join(all, " ")
		}
		for _, after = range keys {
			all = append(all, string(after))
		}
	}
}

// withCompactedLog makes a replica with the entries 1 to 8 for the keys a to d. Entries 1 and 2 are trimmed, and
// 3 to 7 compacted. Term 2 begins with entry 4, and term 3 with entry 7.
func withCompactedLog(t *testing.T, s *storage.Store) storage.Slot {
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) {
		for i, key := range strings.Fields("d d c b a b a d") {
			b.Append(slot, put(partition.Term(1+i/3), partition.Seq(i+1), key, "v"), partition.Seq(i))
		}
	})
	commit(t, s, func(b *storage.Batch) {
		b.Trim(slot, 2)
		b.Compact(slot, 5, false)
	})
	commit(t, s, func(b *storage.Batch) { b.Compact(slot, 7, false) })
	return slot
}

func TestCompactedLogKeepsLastChangeOfEachKey(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := withCompactedLog(t, s)
		for since, want := range map[partition.Seq]string{2: "a b c", 3: "a b", 6: "a", 7: ""} {
			if got := compactedKeys(t, s, slot, since); got != want {
				t.Errorf("changed since entry %d: %q, want %q", since, got, want)
			}
		}
		pos := position(t, s, 1, slot)
		if history := pos.History(); pos.LogStart != 8 || history.LogStart != 3 {
			t.Errorf("the log begins at %d, its history at %d, want 8 and 3", pos.LogStart, history.LogStart)
		}
	})
}

func TestCompactedLogKeepsTermsAcrossRestart(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := withCompactedLog(t, s)
	before := position(t, s, 1, slot)
	closeStore(t, s)
	s = open(t, fs)
	after := position(t, s, 1, slot)
	history := after.History()
	if id, _ := history.IDAt(4); !reflect.DeepEqual(before, after) || id != entryID(2, 4) {
		t.Errorf("before the restart %+v, after it %+v with entry %v", before, after, id)
	}
}

func TestCompactedKeysAreDeletedWithTheirLog(t *testing.T) {
	for name, end := range map[string]func(*storage.Batch, storage.Slot){
		"a trim":              func(b *storage.Batch, slot storage.Slot) { b.Trim(slot, 8) },
		"a trim of no record": func(b *storage.Batch, slot storage.Slot) { b.Trim(slot, 7) },
		"a drop":              func(b *storage.Batch, slot storage.Slot) { b.Drop(1, 0, slot) },
		"a transfer that skips records": func(b *storage.Batch, slot storage.Slot) {
			b.BeginTransfer(slot, &partition.TransferHead{Since: entryID(3, 8), After: entryID(4, 50), Position: positionAt(4, 50)})
		},
	} {
		t.Run(name, func(t *testing.T) {
			forEachEngine(t, func(t *testing.T, s *storage.Store) {
				slot := withCompactedLog(t, s)
				commit(t, s, func(b *storage.Batch) { end(b, slot) })
				if got := compactedKeys(t, s, slot, 0); got != "" {
					t.Errorf("still there: %s", got)
				}
				if name != "a drop" && position(t, s, 1, slot).Compacted != (partition.Compacted{}) {
					t.Errorf("the position still has a compacted part: %+v", position(t, s, 1, slot))
				}
			})
		})
	}
}

func TestCompactedLogIsLimitedByReplicaSizeUnlessPinned(t *testing.T) {
	for _, c := range []struct {
		name             string
		keys, valueBytes int
		pinned, isKept   bool
	}{
		{"a hot key", 1, 1, false, true},
		{"a few hundred hot keys", 200, 1, false, true},
		{"many keys with tiny values", 2000, 1, false, false},
		{"the same during a transfer", 2000, 1, true, true},
		{"many keys that are a small part of the data", 2000, 500, false, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			forEachEngine(t, func(t *testing.T, s *storage.Store) {
				slot, last := create(t, s, 1, 0), partition.Seq(0)
				for range 10 {
					commit(t, s, func(b *storage.Batch) {
						for range 200 {
							last++
							b.Append(slot, put(1, last, fmt.Sprintf("key%09d", int(last)%c.keys), strings.Repeat("v", c.valueBytes)), last-1)
						}
					})
					s.BoundCompacted()
					commit(t, s, func(b *storage.Batch) { b.Compact(slot, last-1, c.pinned) })
				}

				pos := position(t, s, 1, slot)
				if from := pos.History().LogStart; (from == 1) != c.isKept {
					t.Errorf("the history begins at %d, with %+v; should it be whole: %v", from, pos.Compacted, c.isKept)
				}
			})
		})
	}
}
