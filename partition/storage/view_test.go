package storage_test

import (
	"errors"
	"math"
	"strings"
	"testing"

	"pipelinedht/partition/storage"
)

func TestViewIsIsolatedFromLaterCommits(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "a", "old"), 0) })

		v := s.View(slot)
		defer v.Close()
		commit(t, s, func(b *storage.Batch) {
			b.Append(slot, put(2, 2, "a", "new"), 1)
			b.Append(slot, put(2, 3, "b", "new"), 1)
			b.Trim(slot, 2)
		})

		if got, want := dumpReplica(t, v, slot), "\"a\"@1001 = \"old\"\n1/1 \"a\"\n"; got != want {
			t.Errorf("view shows %s, want %s", got, want)
		}
		pos, err := v.Position(slot)
		if err != nil {
			t.Fatal(err)
		}
		if got, want := describe(pos), "log 1 to 1/1 terms [{1 1}] stamp 1001 commit 0"; got != want {
			t.Errorf("view's position: %s, want %s", got, want)
		}

		r, found, closer, err := v.Get(slot, []byte("a"), math.MaxInt)
		if err != nil || !found || string(r.Value) != "old" {
			t.Errorf("view's value: %q, %t, %v", r.Value, found, err)
		}
		closer.Close()

		commit(t, s, func(b *storage.Batch) { b.Drop(1, 0, slot) })
		if got := dumpReplica(t, v, slot); !strings.Contains(got, "old") {
			t.Errorf("view of a dropped replica shows %q", got)
		}
		now := s.View(slot)
		defer now.Close()
		if _, err := now.Position(slot); !errors.Is(err, storage.ErrNoReplica) {
			t.Errorf("position of a dropped replica: %v", err)
		}
	})
}
