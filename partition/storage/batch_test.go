package storage_test

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// invalidChanges are applied to two replicas. slot is partition 0, whose log has the entries 2 to 5, with term 3 from
// entry 4 on. empty is partition 1.
var invalidChanges = map[string]struct {
	do   func(b *storage.Batch, slot, empty storage.Slot)
	want error
}{
	"a gap":             {func(b *storage.Batch, slot, empty storage.Slot) { b.Append(slot, put(3, 7, "a", ""), 0) }, storage.ErrLogMismatch},
	"an entry twice":    {func(b *storage.Batch, slot, empty storage.Slot) { b.Append(slot, put(3, 5, "a", ""), 0) }, storage.ErrLogMismatch},
	"a decreasing term": {func(b *storage.Batch, slot, empty storage.Slot) { b.Append(slot, put(2, 6, "a", ""), 0) }, storage.ErrLogMismatch},
	"an entry without a kind": {func(b *storage.Batch, slot, empty storage.Slot) {
		b.Append(slot, &partition.Entry{ID: entryID(3, 6)}, 0)
	}, storage.ErrLogMismatch},
	"a trim beyond the end":      {func(b *storage.Batch, slot, empty storage.Slot) { b.Trim(slot, 6) }, storage.ErrLogMismatch},
	"an unknown slot":            {func(b *storage.Batch, slot, empty storage.Slot) { b.Append(99, put(3, 1, "a", ""), 0) }, storage.ErrNoReplica},
	"a drop with the wrong slot": {func(b *storage.Batch, slot, empty storage.Slot) { b.Drop(1, 0, empty) }, storage.ErrNoReplica},
	"a drop twice":               {func(b *storage.Batch, slot, empty storage.Slot) { b.Drop(1, 1, empty); b.Drop(1, 1, empty) }, storage.ErrNoReplica},
	"an entry after a drop": {func(b *storage.Batch, slot, empty storage.Slot) {
		b.Drop(1, 0, slot)
		b.Append(slot, put(3, 6, "a", ""), 0)
	}, storage.ErrNoReplica},
	"a truncation at the wrong term": {func(b *storage.Batch, slot, empty storage.Slot) {
		b.BeginTransfer(slot, &partition.TransferHead{After: entryID(3, 3), Position: positionAt(3, 3)})
	}, storage.ErrLogMismatch},
	"a truncation before the log": {func(b *storage.Batch, slot, empty storage.Slot) {
		b.BeginTransfer(slot, &partition.TransferHead{Position: positionAt(0, 0)})
	}, storage.ErrLogMismatch},
	"a truncation beyond the log": {func(b *storage.Batch, slot, empty storage.Slot) {
		b.BeginTransfer(slot, &partition.TransferHead{After: entryID(3, 6), Position: positionAt(3, 6)})
	}, storage.ErrLogMismatch},
	"a head without its records": {func(b *storage.Batch, slot, empty storage.Slot) {
		b.BeginTransfer(slot, &partition.TransferHead{After: entryID(3, 5), Position: positionAt(3, 6)})
	}, storage.ErrLogMismatch},
}

func TestInvalidChangeRejectsWholeBatch(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	empty := create(t, s, 1, 1)
	commit(t, s, func(b *storage.Batch) {
		for seq := range partition.Seq(5) {
			b.Append(slot, put(partition.Term(2+seq/3), seq+1, "a", "old"), 0)
		}
		b.Trim(slot, 1)
	})
	before, posBefore := dumpReplica(t, s, slot), describe(position(t, s, 1, slot))

	for name, c := range invalidChanges {
		b := s.NewBatch()
		b.Append(slot, put(3, 6, "a", "new"), 0)
		b.Reset() // must also discard the staged position
		b.Put(empty, partition.KeyState{Key: []byte("beside"), Found: true})
		c.do(b, slot, empty)
		if err := b.Commit(); !errors.Is(err, c.want) {
			t.Errorf("%s: %v, want %v", name, err, c.want)
		}

		b.Reset()
		if err := b.Commit(); err != nil || !b.Empty() {
			t.Errorf("%s: an empty batch afterwards: %v", name, err)
		}
	}

	if after := dumpReplica(t, s, slot); after != before {
		t.Errorf("replica holds\n%safter refusals, before\n%s", after, before)
	}
	if after := describe(position(t, s, 1, slot)); after != posBefore {
		t.Errorf("replica is at %s after refusals, before %s", after, posBefore)
	}
	if after := dumpReplica(t, s, empty); after != "" {
		t.Errorf("a refused batch left\n%s", after)
	}
}

func TestBatchIsReusableAfterReset(t *testing.T) {
	s := open(t, vfs.NewMem())
	slot := create(t, s, 1, 0)
	b := s.NewBatch()
	for seq := range partition.Seq(30) {
		size := 10
		if seq%10 == 3 {
			size = 9 << 20 // large enough to bypass the memtable
		}
		b.Append(slot, put(1, seq+1, string(rune('a'+seq%26)), string(make([]byte, size))), seq)
		if b.Size() < size || b.Empty() {
			t.Fatalf("batch of %d bytes says %d", size, b.Size())
		}
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		b.Reset()
	}
	if got, want := describe(position(t, s, 1, slot)), "log 1 to 1/30 terms [{1 1}] stamp 1030 commit 29"; got != want {
		t.Errorf("position %s, want %s", got, want)
	}
}

// transferSteps are applied to one replica, in order.
var transferSteps = []struct {
	name     string
	recreate bool // drop and create the replica first
	do       func(b *storage.Batch, slot storage.Slot)
	position string
	state    string
}{
	{"the initial replica", false, func(b *storage.Batch, slot storage.Slot) {
		b.Append(slot, put(2, 1, "a", "1"), 0)
		b.Append(slot, put(2, 2, "b", "2"), 1)
		b.Append(slot, put(3, 3, "c", "3"), 1)
	}, "log 1 to 3/3 terms [{2 1} {3 3}] stamp 1003 commit 1",
		"\"a\"@1001 = \"1\"\n\"b\"@1002 = \"2\"\n\"c\"@1003 = \"3\"\n2/1 \"a\"\n2/2 \"b\"\n3/3 \"c\"\n"},
	{"the log is truncated after the common point and extended", false, func(b *storage.Batch, slot storage.Slot) {
		b.BeginTransfer(slot, &partition.TransferHead{
			After:   entryID(2, 2),
			Records: []partition.LogRecord{logRecord(4, 3, "d"), logRecord(4, 4, "b")},
			Position: partition.Position{Last: entryID(4, 4), LogStart: 2, Timestamp: 2000, Commit: 3,
				Terms: []partition.TermStart{{Term: 2, First: 1}, {Term: 4, First: 3}}},
		})
		b.SetMissing(slot, &partition.Missing{After: 2, Keys: [][]byte{[]byte("c")}})
	}, "log 1 to 4/4 terms [{2 1} {4 3}] stamp 2000 commit 3 missing everything=false after=2 keys=[\"c\"]",
		"\"a\"@1001 = \"1\"\n\"b\"@1002 = \"2\"\n\"c\"@1003 = \"3\"\n2/1 \"a\"\n2/2 \"b\"\n4/3 \"d\"\n4/4 \"b\"\n"},
	{"the values arrive", false, func(b *storage.Batch, slot storage.Slot) {
		b.Put(slot, partition.KeyState{Key: []byte("b"), Found: true, Timestamp: 1004, Tombstone: true})
		b.Put(slot, partition.KeyState{Key: []byte("c")})
		b.Put(slot, partition.KeyState{Key: []byte("d"), Found: true, Timestamp: 1003, Value: []byte("4")})
		b.SetMissing(slot, nil)
	}, "log 1 to 4/4 terms [{2 1} {4 3}] stamp 2000 commit 3",
		"\"a\"@1001 = \"1\"\n\"b\"@1004 deleted\n\"d\"@1003 = \"4\"\n2/1 \"a\"\n2/2 \"b\"\n4/3 \"d\"\n4/4 \"b\"\n"},
	{"a snapshot begins", true, func(b *storage.Batch, slot storage.Slot) {
		b.BeginTransfer(slot, &partition.TransferHead{
			Reset: true, After: entryID(6, 50),
			Records: []partition.LogRecord{logRecord(6, 51, "x"), logRecord(8, 52, "y")},
			Position: partition.Position{Last: entryID(8, 52), LogStart: 51, Timestamp: 1500, Commit: 51,
				Terms: []partition.TermStart{{Term: 6, First: 40}, {Term: 8, First: 52}}},
		})
		b.Put(slot, partition.KeyState{Key: []byte("x"), Found: true, Timestamp: 1051, Value: []byte("5")})
		b.SetMissing(slot, &partition.Missing{Everything: true})
	}, "log 51 to 8/52 terms [{6 50} {8 52}] stamp 1500 commit 51 missing everything=true after=0 keys=[]",
		"\"x\"@1051 = \"5\"\n6/51 \"x\"\n8/52 \"y\"\n"},
	{"it is interrupted and another begins, whose log is empty", true, func(b *storage.Batch, slot storage.Slot) {
		b.BeginTransfer(slot, &partition.TransferHead{
			Reset: true, After: entryID(8, 60),
			Position: partition.Position{Last: entryID(8, 60), LogStart: 61, Timestamp: 1600, Commit: 60,
				Terms: []partition.TermStart{{Term: 8, First: 52}}},
		})
		b.Put(slot, partition.KeyState{Key: []byte("z"), Found: true, Timestamp: 1060})
	}, "log 61 to 8/60 terms [{8 60}] stamp 1600 commit 60", "\"z\"@1060 = \"\"\n"},
	{"an append after the transfer", false, func(b *storage.Batch, slot storage.Slot) { b.Append(slot, put(9, 61, "a", "6"), 60) },
		"log 61 to 9/61 terms [{8 60} {9 61}] stamp 1600 commit 60", "\"a\"@1061 = \"6\"\n\"z\"@1060 = \"\"\n9/61 \"a\"\n"},
	{"an empty snapshot", true, func(b *storage.Batch, slot storage.Slot) {
		b.BeginTransfer(slot, &partition.TransferHead{Reset: true, Position: partition.Position{LogStart: 1}})
	}, "log 1 to 0/0 terms [] stamp 0 commit 0", ""},
}

func TestEachTransferStepUpdatesReplicaDataAndLogPosition(t *testing.T) {
	fs := vfs.NewMem()
	s := openNoCleanup(t, fs)
	slot := create(t, s, 1, 0)
	for _, step := range transferSteps {
		if step.recreate {
			commit(t, s, func(b *storage.Batch) { b.Drop(1, 0, slot) })
			slot = create(t, s, 1, 0)
		}
		commit(t, s, func(b *storage.Batch) { step.do(b, slot) })
		if got := describe(position(t, s, 1, slot)); got != step.position {
			t.Errorf("%s: %s, want %s", step.name, got, step.position)
		}
		if got := dumpReplica(t, s, slot); got != step.state {
			t.Errorf("%s: holds\n%swant\n%s", step.name, got, step.state)
		}
		closeStore(t, s)
		s = openNoCleanup(t, fs)
		if got := describe(position(t, s, 1, slot)); got != step.position {
			t.Errorf("%s, reopened: %s, want %s", step.name, got, step.position)
		}
	}
	closeStore(t, s)
}

func TestBatchRejectsChangesThatWouldCorruptReplica(t *testing.T) {
	empty := &partition.TransferHead{Reset: true, Position: partition.PositionAfter(partition.EntryID{})}
	withoutValue := partition.KeyState{Key: []byte("k"), Found: true, Timestamp: 2000, LeftOut: 5}

	forEachEngine(t, func(t *testing.T, s *storage.Store) {
		slot := create(t, s, 1, 0)
		commit(t, s, func(b *storage.Batch) { b.Append(slot, put(1, 1, "k", "v"), 0) })
		before := dumpReplica(t, s, slot)

		for name, fill := range map[string]func(*storage.Batch){
			"a snapshot on top of old keys":     func(b *storage.Batch) { b.BeginTransfer(slot, empty) },
			"a record whose value was left out": func(b *storage.Batch) { b.Put(slot, withoutValue) },
		} {
			b := s.NewBatch()
			fill(b)
			if err := b.Commit(); !errors.Is(err, storage.ErrLogMismatch) {
				t.Errorf("%s: got %v, want %v", name, err, storage.ErrLogMismatch)
			}
			if after := dumpReplica(t, s, slot); after != before {
				t.Errorf("%s has changed the replica from\n%sto\n%s", name, before, after)
			}
		}
	})
}
