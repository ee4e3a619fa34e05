package host

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/txn"
)

func TestSweepKeepsConcurrentlyReplacedReceipt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openTest(t, nil)
		defer closeAll()
		succeed(t, write(h, "k"))
		store := func(name txn.Name, expires partition.Time) {
			receipt := partition.KeyState{Key: name.ReceiptKey(), Found: true, Timestamp: 1, Expires: expires}
			h.committer.betweenCommits(t.Context(), func() {
				succeed(t, h.committer.add(&replica.Write{Chunk: &replica.Chunk{Values: []partition.KeyState{receipt}}}))
				succeed(t, h.committer.commit())
			})
		}
		expired, replaced := txn.Name{1}, txn.Name{2}
		store(expired, 1)
		store(replaced, 1)

		sweeper := *h.receipts
		hasScanned := false
		sweeper.betweenCommits = func(ctx context.Context, f func()) bool {
			if hasScanned {
				store(replaced, never)
			}
			hasScanned = true
			return h.committer.betweenCommits(ctx, f)
		}
		pass := receiptPass{receiptSweeper: &sweeper, now: 2, from: []byte(txn.ReceiptPrefix)}
		pass.step(t.Context())

		for name, want := range map[txn.Name]bool{expired: false, replaced: true} {
			res, err := h.replicas.get(0, name.ReceiptKey(), 0)
			if res.Found != want || err != nil {
				t.Errorf("receipt %d: found %t, %v", name[0], res.Found, err)
			}
			res.Close()
		}
	})
}

// One commit can add any number of receipts, so the sweep must delete as many for each commit that it waits for.
func TestDeletionOfExpiredTransactionReceiptsKeepsUpWithCommits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const commitTime, receiptsPerCommit, commits = 20 * time.Millisecond, 1000, 8
		h, closeAll := openTest(t, nil)
		defer closeAll()
		succeed(t, write(h, "k"))

		slot := h.replicas.slot(0)
		b := h.cfg.Store.NewBatch()
		for i := range commits * receiptsPerCommit {
			name := txn.Name{byte(i >> 8), byte(i)}
			b.Put(slot, partition.KeyState{Key: name.ReceiptKey(), Found: true, Timestamp: 1, Expires: 1})
		}
		succeed(t, b.Commit())

		sweeper := *h.receipts
		sweeper.turn = receiptSweepTurns - 1
		waitedFor := 0
		sweeper.betweenCommits = func(ctx context.Context, f func()) bool {
			time.Sleep(commitTime)
			waitedFor++
			return h.committer.betweenCommits(ctx, f)
		}
		sweeper.sweep(t.Context())

		left := 0
		succeed(t, h.cfg.Store.Hidden(slot, nil, nil, func([]byte, partition.Record) bool { left++; return true }))
		if left > 0 || waitedFor > commits {
			t.Errorf("%d receipts are left after %d commits, and %d have made them all", left, waitedFor, commits)
		}
	})
}

// The first pass comes before the receipt's expiry, and no later write reminds the sweeper.
func TestSweepDeletesReceiptThatExpiresAfterFirstPass(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := meteredNode(t, 1)
		defer w.close()
		_, err := w.node(1).Transact(t.Context(), &txn.Request{Operations: []txn.Operation{putLine("k", "v")}, IdempotencyKey: "once"})
		succeed(t, err)

		time.Sleep(txn.RetryWindow + 3*receiptSweepInterval)
		if left := w.countHidden(1); left > 0 {
			t.Errorf("%d receipts are left", left)
		}
	})
}
