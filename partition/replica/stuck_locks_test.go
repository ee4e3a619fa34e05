package replica

import (
	"errors"
	"strings"
	"testing"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

func TestReadersPassReleasedIntentBelowMinInSync(t *testing.T) {
	for _, commit := range []bool{false, true} {
		s := newStepper(t)
		s.start(stepOf(txn.Prepare, 1, partition.OpPut), partition.Record{})
		s.commit()
		s.n.AwaitIntent(8, 0, []byte("k"))
		s.n.m.Table[0].MinInSync = 2
		resolve := stepOf(txn.Resolve, 1, 0)
		resolve.Commit = commit
		if err := s.try(resolve, partition.Record{}); !errors.Is(err, partition.ErrUnavailable) {
			t.Fatalf("the Resolve got %v", err)
		}
		woken := len(s.n.Ready().Responses) == 1
		waits := s.n.AwaitIntent(9, 0, []byte("k"))
		if woken == commit || waits != commit {
			t.Errorf("committed: %v; the old reader goes on: %v; a new one waits: %v", commit, woken, waits)
		}
	}
}

func TestTransactionsDoNotWaitForStuckLock(t *testing.T) {
	s := newStepper(t)
	holder := stepOf(txn.Prepare, 1, partition.OpPut)
	holder.Attempt.Home = 1
	s.n.m.Table = append(s.n.m.Table, s.n.m.Table[0])
	s.start(holder, partition.Record{})
	s.start(stepOf(txn.Prepare, 2, partition.OpPut), partition.Record{})
	s.start(stepOf(txn.Decide, 3, partition.OpPut), partition.Record{}) // holds nothing, so it keeps its place
	s.commit()

	s.n.m.Table[1].MinInSync = 2
	decide := stepOf(txn.Decide, 4, partition.OpPut)
	decide.Receipt.Partitions = []partition.ID{0}
	err := s.try(decide, partition.Record{})
	if !errors.Is(err, partition.ErrUnavailable) || !strings.Contains(err.Error(), `"k" waits for partition 1`) {
		t.Errorf("a new step got %v, want an error that names the lock", err)
	}
	s.n.OverdueIntents(start.Add(intentOverdue))
	got := s.n.Ready().Responses
	if len(got) != 1 || got[0].Ticket != 2 || !errors.Is(got[0].Err, errStillLocked) {
		t.Errorf("the responses are %+v, want an error for the waiting Prepare", got)
	}
}
