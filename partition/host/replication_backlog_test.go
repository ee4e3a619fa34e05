package host

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

func TestWriteIsRejectedOnlyIfItsOwnReplicationQueueIsBacklogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const small, large = 100, 2 << 20
		w := newWorld(t, shape{partitions: 4, replicas: 2, nodes: 3})
		defer w.close()
		followers := []id{n2, n2, n2, n3}
		w.shared.place(func(p int) []id { return []id{n1, followers[p]} })
		w.waitUntilPlaced(10 * time.Second)

		put := func(p partition.ID, size int) error {
			op := partition.Op{Kind: partition.OpPut, Value: make([]byte, size)}
			for i := 0; op.Key == nil || w.partitionOf(string(op.Key)) != p; i++ {
				op.Key = fmt.Append(nil, "key", i)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			_, _, err := w.node(n1).Write(ctx, op)
			return err
		}
		mustPut := func(what string, p partition.ID, size int) {
			t.Helper()
			if err := put(p, size); err != nil {
				t.Errorf("%s: %v", what, err)
			}
		}
		mustPut("a large write that opens the link to n2", 0, large)
		mustPut("a large write that opens the link to n3", 3, large)

		start := time.Now()
		for _, to := range []id{n2, n3} {
			w.net.edit(func() { w.net.links[link{n1, to, partition.Bulk}].last = start.Add(backlogAge + 1500*time.Millisecond) })
		}
		wantOnly(t, put(3, large), partition.ErrUnknown)
		for range maxBacklogBytes/large + 1 {
			wantOnly(t, put(0, large), partition.ErrUnknown) // a young queue may be long
		}
		time.Sleep(backlogAge)

		wantOnly(t, put(1, large), partition.ErrUnavailable)
		mustPut("a small write", 2, small)
		wantOnly(t, put(3, large), partition.ErrUnknown) // n3 is as late, but with few bytes

		time.Sleep(2 * time.Second)
		mustPut("a large write after the backlog", 1, large)
		if !slices.Contains(w.shared.latest().Rows[1].InSync, n2) {
			t.Error("the follower was dropped, so the test shows nothing")
		}
	})
}

// writeKinds has the ways in which a value reaches a primary. Each leaves its outcome to the test's own checks.
var writeKinds = map[string]func(context.Context, *Host, txn.Operation){
	"put": func(ctx context.Context, h *Host, l txn.Operation) { h.Write(ctx, l.Op) },
	"put with idempotency key": func(ctx context.Context, h *Host, l txn.Operation) {
		h.Transact(ctx, &txn.Request{IdempotencyKey: string(l.Op.Key), Operations: []txn.Operation{l}})
	},
	"intent": func(ctx context.Context, h *Host, l txn.Operation) {
		h.Transact(ctx, &txn.Request{Operations: []txn.Operation{putLine("anchor", ""), l}})
	},
}

func TestAbandonedWritesDoNotPileUpBehindHungDisk(t *testing.T) {
	for name, send := range writeKinds {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDisk(0)
				h, closeAll := openOn(t, d, func(c *Config) { c.Timeout = time.Minute })
				defer closeAll()
				slowDown(t, h, d, 30*time.Second)

				var callers sync.WaitGroup
				defer callers.Wait()
				value := string(make([]byte, 512<<10))
				for i := range 20 {
					ctx, cancel := context.WithCancel(t.Context())
					callers.Go(func() { send(ctx, h, putLine(fmt.Sprint("key", i), value)) })
					time.Sleep(time.Second)
					cancel()
				}
				d.delay.Store(0)

				if held := h.Status().WaitingBytes; held < maxBacklogBytes || held > maxBacklogBytes+1<<20 {
					t.Errorf("the primary holds %d bytes, want about %d", held, maxBacklogBytes)
				}
				if err := write(h, "patient"); err != nil {
					t.Errorf("a write that outlasts the stall: %v", err)
				}
			})
		})
	}
}

// The backlog begins between a transaction's Prepare and its Decide, or before both.
func TestTransactionIsNotRestartedByBacklogOfPlainWrites(t *testing.T) {
	for name, send := range writeKinds {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDisk(0)
				h, closeAll := openOn(t, d, func(c *Config) { c.Timeout = txn.Timeout })
				defer closeAll()
				slowDown(t, h, d, backlogAge+time.Second)

				var callers sync.WaitGroup
				transact := func(anchor, other string) {
					req := &txn.Request{Operations: []txn.Operation{putLine(anchor, "1"), putLine(other, "1")}}
					if _, err := h.Transact(t.Context(), req); err != nil {
						t.Error(err)
					}
				}
				callers.Go(func() { transact("a", "b") })
				time.Sleep(tickInterval / 2)

				value := string(make([]byte, 60_000))
				for i := range maxBacklogBytes/len(value) + 1 {
					callers.Go(func() { send(t.Context(), h, putLine(fmt.Sprint("key", i), value)) })
				}
				time.Sleep(backlogAge + 2*tickInterval)

				if name != "intent" { // a backlog of intents does keep new transactions out
					callers.Go(func() { transact("c", "d") })
				}
				d.delay.Store(0)
				callers.Wait()

				if retries := h.router.TransactionRetries(); retries != 0 {
					t.Errorf("transactions were restarted %d times", retries)
				}
			})
		})
	}
}
