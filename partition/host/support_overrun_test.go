package host

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/txn"
)

func TestMaintenanceLagIsTimeByWhichFullPassExceedsInterval(t *testing.T) {
	for turnTakes, want := range map[time.Duration]time.Duration{14 * time.Second: 0, 25 * time.Second: 40 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			o := newOverrun(time.Minute, 4)
			go o.loop(func(ctx context.Context) { notify.Sleep(ctx, turnTakes) })(t.Context())

			time.Sleep(10 * time.Minute)
			if got := o.lag(); got != want {
				t.Errorf("with turns of %v: got %v, want %v", turnTakes, got, want)
			}
		})
	}
}

func TestStatusReportsABacklogOfReceipts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := meteredNode(t, 1)
		defer w.close()
		h := w.node(1)
		_, err := h.Transact(t.Context(), &txn.Request{Operations: []txn.Operation{putLine("k", "v")}, IdempotencyKey: "once"})
		succeed(t, err)

		synctest.Wait()
		stuck, resume := context.WithCancel(t.Context())
		h.receipts.oldestIntents = func(ctx context.Context) []partition.Time {
			<-stuck.Done()
			return h.router.OldestIntents(ctx)
		}
		time.Sleep(txn.RetryWindow + 4*receiptSweepInterval)
		if left, lag := w.countHidden(1), h.Status().ExpiryLag; left == 0 || lag < time.Minute {
			t.Errorf("while the sweep is stuck, %d receipts are left, and the lag is %v", left, lag)
		}

		resume()
		time.Sleep(2 * receiptSweepInterval)
		if left, lag := w.countHidden(1), h.Status().ExpiryLag; left > 0 || lag > 0 {
			t.Errorf("afterwards, %d receipts are left, and the lag is %v", left, lag)
		}
	})
}

func TestStatusReportsExpiryLagWhenIndexPruningRunsLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := meteredNode(t, 1)
		defer w.close()
		h := w.node(1)

		// A real pass of this length would take half a million stale entries on a cold disk.
		synctest.Wait()
		h.pruneOverrun.began = time.Now().Add(-3 * pruneInterval)
		if lag := h.Status().ExpiryLag; lag != 2*pruneInterval {
			t.Errorf("the lag is %v", lag)
		}
	})
}
