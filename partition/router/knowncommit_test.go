package router

import (
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

func TestRouterIgnoresCommitPositionsFromBeforePartitionReset(t *testing.T) {
	r := New(t.Context(), Config{})
	r.Adopt(&partition.Map{Version: 1, Rows: make([]partition.Row, 2)}, true)
	learn := func(by partition.RingVersion, seqs ...partition.Seq) {
		for p, seq := range seqs {
			r.LearnCommit(2, partition.ID(p), by, seq)
		}
	}
	learn(1, 300, 400, 1) // the cluster has no third partition
	learn(1, 200, 400)
	w := writeAttempts{r: r}
	w.prepare(r.routes.Load(), 0)
	if w.Op.MadeAfter != 300 {
		t.Fatalf("a write was made after %d, want 300", w.Op.MadeAfter)
	}
	w.ambiguous = true

	r.Adopt(&partition.Map{Version: 7, Rows: []partition.Row{{ResetAt: 7}, {}}}, true)
	learn(6, 600, 410) // from a node that has not seen the reset of partition 0 yet
	now := r.routes.Load()
	first, second := &now.commits[0], &now.commits[1]
	w.prepare(now, 0)
	if w.Op.MadeAfter != 0 || w.Op.Attempt != 2 || first.get(7).seq != 0 || second.get(0).seq != 410 {
		t.Errorf("the write was made after %d, the partitions are at %d and %d; want 0, 0, 410",
			w.Op.MadeAfter, first.get(7).seq, second.get(0).seq)
	}
	learn(7, 3)
	first.learn(commitReport{seq: 500}) // a late response to a write from before the reset
	if got := first.get(7).seq; got != 3 {
		t.Errorf("the partition that was reset is at %d, want 3", got)
	}
}

// A primary looks for a duplicate only among the entries after MadeAfter. Raising it after an attempt that may have
// been executed could apply the write twice.
func TestRetrySearchesSameLogRangeForDuplicateAfterUnknownOutcome(t *testing.T) {
	for _, c := range []struct {
		name      string
		first     []reply
		attempts  []int
		madeAfter []partition.Seq
	}{
		{"not sent", []reply{notSent}, []int{1, 1}, []partition.Seq{300, 500}},
		{"refused", []reply{unavailable}, []int{1, 1}, []partition.Seq{300, 500}},
		{"lost", []reply{lost}, []int{1, 2}, []partition.Seq{300, 300}},
		{"malformed response", []reply{garbage}, []int{1, 2}, []partition.Seq{300, 300}},
		{"unknown to the primary", []reply{unknown}, []int{1, 2}, []partition.Seq{300, 300}},
		{"lost, then refused", []reply{lost, unavailable}, []int{1, 2, 3}, []partition.Seq{300, 300, 300}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := &scriptedNet{replies: append(c.first, done)}
				r, stop := startRouter(net, mapWithPrimary(1, 2))
				defer stop()
				r.LearnCommit(2, 0, 1, 300)
				time.AfterFunc(minBackoff/2, func() { r.LearnCommit(2, 0, 1, 500) })

				if _, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")}); err != nil {
					t.Error(err)
				}

				ids := make([]int, len(c.madeAfter))
				for i := range ids {
					ids[i] = 1
				}
				checkAttempts(t, net.sent, ids, c.attempts, c.madeAfter)
			})
		})
	}
}

// If Raft was rolled back together with the partition, the shorter log may even have the same term.
func TestWriteRewindsToCommitSequenceOfRejection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := &scriptedNet{replies: []reply{oldID, done}}
		r, stop := startRouter(net, mapWithPrimary(1, 2))
		defer stop()
		r.LearnCommit(2, 0, 1, 1000)

		if _, _, err := r.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k")}); err != nil {
			t.Error(err)
		}
		checkAttempts(t, net.sent, []int{1, 2}, []int{1, 1}, []partition.Seq{1000, 300})
	})
}

func TestOptimisticReadUsesOnlyCommitsOfCurrentPrimary(t *testing.T) {
	for name, c := range map[string]struct {
		from    partition.NodeID
		version partition.RingVersion
		want    partition.Seq
	}{
		"from the start of the term": {2, 5, 300},
		"from the current map":       {2, 7, 300},
		"from an earlier term":       {2, 4, 0},
		"from a later map":           {2, 8, 0},
		"from a diverged node":       {3, 7, 0},
	} {
		r := New(t.Context(), Config{})
		m := mapWithPrimary(5, 2)
		m.Version = 7
		r.Adopt(m, true)

		r.LearnCommit(c.from, 0, c.version, 300)
		if got := r.Routes().commitInTerm(0).Seq; got != c.want {
			t.Errorf("after a broadcast %s, the known commit is %d, want %d", name, got, c.want)
		}

		r.Adopt(mapWithPrimary(9, 2), true)
		r.Routes().learnFromRead(&txn.OptimisticRead{Commit: txn.KnownCommit{Term: 5, Incarnation: 1, Seq: 400}})
		if got := r.Routes().commitInTerm(0).Seq; got != 0 {
			t.Errorf("%s: the next term starts with the known commit %d, want 0", name, got)
		}

		r.LearnCommit(2, 0, 9, 100)
		if got := r.Routes().commitInTerm(0).Seq; got != 100 {
			t.Errorf("%s: after a rollback, the known commit is %d, want 100", name, got)
		}
	}
}
