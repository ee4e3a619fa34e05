package replica

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

func TestAbortedTransactionDoesNotBlockReadsWithTooFewReplicas(t *testing.T) {
	for _, commit := range []bool{false, true} {
		s := newStepper(t)
		s.start(stepOf(txn.Prepare, 1, partition.OpPut), partition.Record{})
		s.commit()
		_, _ = s.n.AwaitIntent(8, 0, []byte("k"))
		s.n.m.Rows[0].MinInSync = 2
		resolve := stepOf(txn.Resolve, 1, 0)
		resolve.Commit = commit
		if err := s.try(resolve, partition.Record{}); !errors.Is(err, partition.ErrUnavailable) {
			t.Fatalf("the Resolve got %v", err)
		}
		woken := len(s.n.Ready().Completions) == 1
		waits, _ := s.n.AwaitIntent(9, 0, []byte("k"))
		if woken == commit || waits != commit {
			t.Errorf("committed: %v; the old reader goes on: %v; a new one waits: %v", commit, woken, waits)
		}
	}
}

func namesLock(err error) bool {
	return errors.Is(err, partition.ErrUnavailable) && strings.Contains(err.Error(), `"k" is still locked`)
}

func TestRequestsFailInsteadOfWaitingForStuckLock(t *testing.T) {
	s := newStepper(t)
	s.start(stepOf(txn.Prepare, 1, partition.OpPut), partition.Record{})
	s.commit()

	requests := func(first uint64) []error {
		put := &partition.Op{Kind: partition.OpPut, Key: []byte("k")}
		_, _, writeErr := s.n.Propose(Ticket(first), put, Lookup{}, start, 1000)
		_, readErr := s.n.AwaitIntent(Ticket(first+1), 0, put.Key)
		prepareErr := s.try(stepOf(txn.Prepare, first+2, partition.OpPut), partition.Record{})
		decideErr := s.try(stepOf(txn.Decide, first+3, partition.OpPut), partition.Record{})
		return []error{writeErr, readErr, prepareErr, decideErr}
	}

	if err := errors.Join(requests(10)...); err != nil {
		t.Fatal(err)
	}
	s.n.OverdueIntents(start.Add(stuckAfter - 1))
	if got := s.commit(); len(got) > 0 {
		t.Fatalf("behind a young lock the responses are %+v, want none", got)
	}

	s.n.OverdueIntents(start.Add(stuckAfter))
	errs := requests(20)
	for _, r := range s.commit() {
		errs = append(errs, r.Err)
	}
	if len(errs) != 8 || slices.ContainsFunc(errs, func(err error) bool { return !namesLock(err) }) {
		t.Errorf("four new and four waiting requests got %v, want errors that name the lock", errs)
	}
}

func TestLockIsNotStuckWhileItsQueueAdvances(t *testing.T) {
	k := newLockedKey(t)
	k.step(10, txn.Resolve, 1, start.Add(stuckAfter-1))
	later := start.Add(stuckAfter * 3 / 2)
	k.n.OverdueIntents(later)
	k.step(4, txn.Prepare, 4, later)
	k.step(11, txn.Resolve, 2, later)
	if got := k.holder(later); got != 3 {
		t.Errorf("attempt %d has the lock, want 3", got)
	}
}

func TestStatusNamesOldestStuckLock(t *testing.T) {
	s := newStepper(t)
	reader := stepOf(txn.Prepare, 9, 0)
	reader.Operation.Op.Key = []byte("b")
	s.start(reader, partition.Record{})
	holder := stepOf(txn.Prepare, 1, partition.OpPut)
	holder.Attempt.Home = 3
	s.start(holder, partition.Record{})
	if got := s.n.Status(); got.StuckLocks != 0 || got.OldestLock != (StuckLock{}) {
		t.Errorf("got %+v, want no stuck lock yet", got)
	}
	s.n.Tick(start.Add(stuckAfter))
	younger := stepOf(txn.Prepare, 2, partition.OpPut)
	younger.Operation.Op.Key = []byte("a")
	s.start(younger, partition.Record{})
	s.n.Tick(start.Add(2 * stuckAfter))
	want := StuckLock{Key: "k", DecidedIn: 3, Age: 2 * stuckAfter, BlocksReads: true}
	if got := s.n.Status(); got.StuckLocks != 3 || got.OldestLock != want {
		t.Errorf("got %+v, want three stuck locks, and %+v", got, want)
	}
}
