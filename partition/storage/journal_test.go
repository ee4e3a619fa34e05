package storage_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/soak"
)

// journaled is a replica, with the whole history of its log.
type journaled struct {
	t       *testing.T
	store   *storage.Store
	slot    storage.Slot
	history []partition.LogRecord
}

func newJournaled(t *testing.T, s *storage.Store, p partition.ID) *journaled {
	return &journaled{t: t, store: s, slot: create(t, s, 1, p)}
}

func (j *journaled) write(term partition.Term, keys ...string) {
	commit(j.t, j.store, func(b *storage.Batch) {
		for _, key := range keys {
			e := put(term, partition.Seq(len(j.history)+1), key, "v")
			b.Append(j.slot, e, 0)
			j.history = append(j.history, e.LogRecord)
		}
	})
}

// trim moves all but the newest records to the journal.
func (j *journaled) trim(keep int) {
	upto := partition.Seq(len(j.history) - keep)
	commit(j.t, j.store, func(b *storage.Batch) {
		b.Journal(j.slot, upto)
		b.Trim(j.slot, upto)
	})
}

func (j *journaled) blocks() (all [][]byte) {
	err := j.store.JournalBlocks(j.slot, 0, func(_ partition.Seq, block []byte) bool {
		all = append(all, bytes.Clone(block))
		return true
	})
	if err != nil {
		j.t.Fatal(err)
	}
	return all
}

// changed reads the changed keys in several passes.
func (j *journaled) changed(since partition.EntryID) (all []string, err error) {
	log := position(j.t, j.store, 1, j.slot)
	v := j.store.View(j.slot)
	defer v.Close()
	q := storage.ChangeQuery{Since: since, MaxBytes: 4 << 10}
	for {
		keys, more, err := v.ChangedKeys(j.slot, &log, q)
		for _, key := range keys {
			all = append(all, string(key))
			q.From = storage.KeyAfter(key)
		}
		if !more {
			return all, err
		}
	}
}

func (j *journaled) expectKnown(since partition.EntryID) {
	j.t.Helper()
	var want []string
	for _, r := range j.history[since.Seq:] {
		if !txn.IsHidden(r.Key) {
			want = append(want, string(r.Key))
		}
	}
	slices.Sort(want)
	want = slices.Compact(want)
	if got, err := j.changed(since); err != nil || !slices.Equal(got, want) {
		j.t.Fatalf("since %v: got %.4q, %v, want %.4q", since, got, err, want)
	}
}

func (j *journaled) expectLost(since partition.EntryID) {
	j.t.Helper()
	if got, err := j.changed(since); err != txn.ErrChangesLost {
		j.t.Fatalf("since %v: got %.4q, %v", since, got, err)
	}
}

func longKey(i int) string { return fmt.Sprint(i, strings.Repeat(".", 500)) }

func TestJournalListsChangedKeysOnlyIfStartEntryIsInItsHistory(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		r := rand.New(rand.NewPCG(soak.Seed(t), 0))
		j := newJournaled(t, s, 0)
		for i := range soak.Size(30, 150) {
			j.write(partition.Term(1+i/13), longKey(r.IntN(40)), "hot", txn.IntentPrefix+"k", longKey(r.IntN(40)))
			if r.IntN(3) == 0 {
				j.trim(r.IntN(4))
			}
		}
		j.expectKnown(partition.EntryID{})
		for _, e := range j.history {
			j.expectKnown(e.ID)
			j.expectLost(entryID(e.ID.Term-1, e.ID.Seq))
			j.expectLost(entryID(e.ID.Term+1, e.ID.Seq))
		}
		last := j.history[len(j.history)-1].ID
		j.expectLost(entryID(last.Term, last.Seq+1))
	})
}

func TestJournalReportsLostChangesUntilGapIsFilledFromReplica(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		j, other := newJournaled(t, s, 0), newJournaled(t, s, 1)
		j.write(1, strings.Fields("a b c d e f g")...)
		other.write(1, strings.Fields("a b c d e f g")...)
		other.trim(2)
		j.trim(5)
		commit(t, s, func(b *storage.Batch) { b.Trim(j.slot, 3) })
		j.trim(1)
		j.expectLost(entryID(1, 1))
		j.expectKnown(entryID(1, 3))

		block := other.blocks()[0]
		commit(t, s, func(b *storage.Batch) { b.PutJournalBlock(j.slot, bytes.ReplaceAll(block, []byte("c"), []byte("x"))) })
		j.expectLost(entryID(1, 1))
		commit(t, s, func(b *storage.Batch) { b.PutJournalBlock(j.slot, block) })
		j.expectKnown(entryID(1, 1))
	})
}

// A delta that skips records journals the receiver's log. After an unfinished delta that log may stay, and is journaled again.
func TestJournalHasNoGapAfterSameRecordsAreAddedTwice(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		j := newJournaled(t, s, 0)
		j.write(1, "a", "b", "c", "d")
		j.trim(2)
		j.write(2, "e")

		commit(t, s, func(b *storage.Batch) { b.Journal(j.slot, 4) })
		j.trim(0)
		j.expectKnown(entryID(1, 1))
	})
}

// After an unfinished delta transfer, a block copied from the sender may end within the receiver's remaining log.
func TestTrimmingLogKeepsOverlappingJournalBlockCopiedFromPeer(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		j, sender := newJournaled(t, s, 0), newJournaled(t, s, 1)
		for _, replica := range []*journaled{j, sender} {
			replica.write(1, "a", "b", "c", "d")
			replica.write(2, "e")
		}
		sender.trim(0)

		commit(t, s, func(b *storage.Batch) {
			b.Trim(j.slot, 2)
			b.PutJournalBlock(j.slot, sender.blocks()[0])
		})
		j.trim(0)
		j.expectKnown(entryID(1, 1))
	})
}

// A slow replica needs one delta after another, and each brings a longer version of the sender's last block.
func TestRepeatedTransfersDoNotEvictOldestJournalBlock(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		receiver, sender := newJournaled(t, s, 0), newJournaled(t, s, 1)
		write := func(term partition.Term, keys ...string) {
			receiver.write(term, keys...)
			sender.write(term, keys...)
			sender.trim(0)
		}
		write(1, "a", "b")
		receiver.trim(0)

		for i := range 100 {
			write(2, longKey(i%10))
			commit(t, s, func(b *storage.Batch) {
				b.Trim(receiver.slot, partition.Seq(len(receiver.history)))
				b.PutJournalBlock(receiver.slot, sender.blocks()[1])
			})
		}

		if err := s.BoundJournal(receiver.slot); err != nil {
			t.Fatal(err)
		}
		receiver.expectKnown(entryID(1, 1))
	})
}

func TestOneBatchJournalsSeveralReplicas(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		replicas := []*journaled{newJournaled(t, s, 0), newJournaled(t, s, 1)}
		for round := range 20 {
			for i, j := range replicas {
				j.write(1, "shared", longKey(2*round+i))
			}
			commit(t, s, func(b *storage.Batch) {
				for _, j := range replicas {
					b.Journal(j.slot, partition.Seq(len(j.history)))
					b.Trim(j.slot, partition.Seq(len(j.history)))
				}
			})
		}
		for _, j := range replicas {
			j.expectKnown(entryID(1, 3))
		}
	})
}

// The bytes are stored and sent, so they must never change.
func TestJournalStoresRepeatedlyWrittenKeyOnce(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		j := newJournaled(t, s, 0)
		j.write(7, "a")
		for range 20 {
			j.write(7, "hot", "hot", "hot")
			j.trim(0)
		}
		const want = "[e78b93690000073d020101613d03686f74]"
		if got := fmt.Sprintf("%x", j.blocks()); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	})
}

func TestBoundedJournalKeepsItsNewestBlocks(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		j := newJournaled(t, s, 0)
		for i := range 70 {
			j.write(1, longKey(2*i), longKey(2*i+1))
			j.trim(0)
			err := s.BoundJournal(j.slot)
			size := len(slices.Concat(j.blocks()...))
			if err != nil || size > 32<<10 {
				t.Fatalf("the journal has %d bytes: %v", size, err)
			}
		}
		j.expectLost(entryID(1, 70))
		j.expectKnown(entryID(1, 120))
		if err := s.DeleteJournal(j.slot); err != nil || len(j.blocks()) > 0 {
			t.Errorf("%d blocks are left: %v", len(j.blocks()), err)
		}
	})
}

// A snapshot brings the journal first, when the replica has no data yet that would justify its size.
func TestJournalIsNotTrimmedWhileReplicaReceivesSnapshot(t *testing.T) {
	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		sender, receiver := newJournaled(t, s, 0), newJournaled(t, s, 1)
		var keys []string
		for i := range 100 {
			keys = append(keys, longKey(i))
		}
		sender.write(1, keys...)
		sender.trim(0)
		sent := sender.blocks()
		commit(t, s, func(b *storage.Batch) {
			b.SetMissing(receiver.slot, &partition.Missing{Everything: true})
			for _, block := range sent {
				b.PutJournalBlock(receiver.slot, block)
			}
		})
		if err := s.BoundJournal(receiver.slot); err != nil || len(receiver.blocks()) != len(sent) {
			t.Errorf("during the snapshot, %d of %d blocks are left: %v", len(receiver.blocks()), len(sent), err)
		}
		commit(t, s, func(b *storage.Batch) { b.SetMissing(receiver.slot, nil) })
		if err := s.BoundJournal(receiver.slot); err != nil || len(receiver.blocks()) == len(sent) {
			t.Errorf("after the snapshot, the journal is not bounded: %v", err)
		}
	})
}

// The position may be older than the view. An increment without the trimmed entries would silently lack their keys.
func TestListingChangedKeysFailsIfNeededEntriesWereJustTrimmed(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	commit(t, s, func(b *storage.Batch) {
		for seq := range partition.Seq(4) {
			b.Append(slot, put(1, seq+1, fmt.Sprint("k", seq+1), "v"), seq)
		}
	})
	outdated := position(t, s, 1, slot)
	commit(t, s, func(b *storage.Batch) { b.Trim(slot, 2) })
	v := s.View(slot)
	defer v.Close()

	for since, want := range map[partition.Seq]error{2: nil, 1: txn.ErrChangesLost} {
		keys, _, err := v.ChangedKeys(slot, &outdated, storage.ChangeQuery{Since: partition.EntryID{Term: 1, Seq: since}, MaxBytes: 1 << 10})
		if err != want || (err == nil && len(keys) != 2) {
			t.Errorf("since entry %d: got %q, %v, want the error %v", since, keys, err, want)
		}
	}
}
