package host

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// changesSince returns the keys of partition 0 that have changed after an entry.
func (w *world) changesSince(through id, since partition.EntryID) (keys []string, err error) {
	w.t.Helper()
	n := w.node(through)
	cut, err := n.OpenLocatedCut(w.t.Context())
	if err != nil {
		w.t.Fatal(err)
	}
	defer n.ReleaseCut(w.t.Context(), cut.ID)
	view := txn.View{Cut: cut.ID, Holder: cut.Holders[0], Changes: true, Since: since}
	err = n.ReadCut(w.t.Context(), view, 0, nil, unlimitedMemory, func(page partition.Page) error {
		for _, item := range page.Items {
			keys = append(keys, string(item.Key))
		}
		return nil
	})
	return keys, err
}

// addKeys adds so many keys of about that length to the one that twoNodes has, and returns all in order.
func (w *world) addKeys(count, length int) []string {
	keys := []string{"k"}
	for i := range count {
		key := fmt.Sprint(i, strings.Repeat("k", length))
		w.put(1, key, "v")
		keys = append(keys, key)
	}
	slices.Sort(keys)
	return keys
}

func TestAllChangedKeysAreListedEvenIfTheyExceedMemoryLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := twoNodes(t, nil)
		defer w.close()
		want := w.addKeys(changedKeysBytes/4000+30, 4000)
		if got, err := w.changesSince(2, partition.EntryID{}); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %d keys, %v, want %d", len(got), err, len(want))
		}
	})
}

func TestJournalIsDeletedWhenSpaceIsLow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var low atomic.Bool
		w := twoNodes(t, func(cfg *Config) {
			cfg.IsBackedUp = func() bool { return true }
			cfg.HasSpareSpace = func() bool { return !low.Load() }
		})
		defer w.close()
		want := w.addKeys(400, 1)
		time.Sleep(time.Minute) // idle logs are trimmed
		if got, err := w.changesSince(2, partition.EntryID{}); err != nil || !slices.Equal(got, want) {
			t.Errorf("got %d keys, %v, want %d", len(got), err, len(want))
		}
		low.Store(true)
		time.Sleep(2 * journalBoundInterval)
		low.Store(false)
		if _, err := w.changesSince(2, partition.EntryID{}); !errors.Is(err, txn.ErrChangesLost) {
			t.Errorf("after space was low: got %v", err)
		}
	})
}

func TestTransferSendsJournalInSeveralChunks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := twoNodes(t, func(cfg *Config) { cfg.IsBackedUp = func() bool { return true } })
		defer w.close()
		keys := w.addKeys(400, 130)
		time.Sleep(time.Minute) // some 140 records are trimmed, which makes three blocks
		reader := new(transferReader)
		reader.job.Snapshot = true
		defer reader.view.Close()
		var blocks []int
		values := 0
		for last := false; !last; {
			chunk, err := reader.next(w.node(1).replicas, 4<<10)
			if err != nil {
				t.Fatal(err)
			}
			if len(chunk.Journal) > 0 {
				blocks = append(blocks, len(chunk.Journal))
			}
			values += len(chunk.Values)
			last = chunk.Last
		}
		if !slices.Equal(blocks, []int{1, 1, 1}) || values != len(keys) {
			t.Errorf("the chunks have %v blocks and %d values", blocks, values)
		}
	})
}
