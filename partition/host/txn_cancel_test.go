package host

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/txn"
)

// hotKey sorts after the other keys of its transactions, so a transaction locks it unless others want it too.
const hotKey = "stock/tea"

func newOrder(key, stock string) *txn.Request {
	return &txn.Request{IdempotencyKey: key, Operations: []txn.Operation{putLine(key, "tea"), putLine(hotKey, stock)}}
}

// orderHedged sends an order as the clients do: one more copy after each third of the deadline, until one succeeds.
func orderHedged(h *Host, key string, copies *sync.WaitGroup) (succeeded bool) {
	const deadline = time.Second
	ctx, cancel := context.WithTimeout(context.Background(), deadline)
	defer cancel()

	for i := 0; i < 3 && ctx.Err() == nil; i++ {
		copies.Go(func() {
			if _, err := h.Transact(ctx, newOrder(key, "less")); err == nil {
				cancel()
			}
		})
		notify.Sleep(ctx, deadline/3)
	}

	<-ctx.Done()
	return ctx.Err() == context.Canceled
}

// A hot key that is locked can keep up with the orders, but not with all the hedged duplicates that a disk stall causes.
func TestTransactionsOnHotKeySucceedAgainAfterDiskStall(t *testing.T) {
	t.Run("the hot key is locked", func(t *testing.T) { testOrdersAfterDiskStall(t, func(int) int { return 0 }) })
	t.Run("the hot key decides", func(t *testing.T) { testOrdersAfterDiskStall(t, nil) })
}

func testOrdersAfterDiskStall(t *testing.T, chooseAnchor func(keys int) int) {
	synctest.Test(t, func(t *testing.T) {
		const programs, orders, interval = 30, 12, 800 * time.Millisecond
		const fsync, stall = 12 * time.Millisecond, 900 * time.Millisecond
		d := newDisk(0)
		h, closeAll := openOn(t, d, func(c *Config) { c.Timeout, c.ChooseAnchor = txn.Timeout, chooseAnchor })
		defer closeAll()
		slowDown(t, h, d, fsync)

		var running sync.WaitGroup
		var failures [orders]atomic.Int32
		for program := range programs {
			running.Go(func() {
				for i := range orders {
					next := time.After(interval)
					if !orderHedged(h, fmt.Sprint("orders/", program, "/", i), &running) {
						failures[i].Add(1)
					}
					<-next
				}
			})
			time.Sleep(interval / programs)
		}

		time.Sleep(interval)
		d.delay.Store(int64(stall))
		time.Sleep(stall / 2)
		d.delay.Store(int64(fsync))
		running.Wait()
		d.delay.Store(0)

		for i := orders / 2; i < orders; i++ {
			if failed := failures[i].Load(); failed > 0 {
				t.Errorf("order %d has failed in %d of %d programs", i, failed, programs)
			}
		}
	})
}

// twoNodesInMemory starts n1 as the only replica of all keys, and n2, which can only coordinate.
func twoNodesInMemory(t *testing.T) *world {
	w := &world{t: t, shared: newSharedMap(shape{partitions: 4, replicas: 1, nodes: 2}), net: newNetwork(7), nodes: make(map[id]*node)}
	w.start(n1, nil, 1)
	w.start(n2, nil, 1)
	w.put(n2, hotKey, "full")
	time.Sleep(time.Second) // until both know the TTL clock
	return w
}

//test:race
func TestCancelledTransactionLeavesTheQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := twoNodesInMemory(t)
		defer w.close()

		for _, coordinator := range []id{n1, n2} {
			release := w.lock(n1, putLine(hotKey, "locked"))
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			var caller sync.WaitGroup
			caller.Go(func() {
				req := newOrder("orders/1", "less")
				req.Operations = append(req.Operations, putLine("till", "more")) // it holds this key while it waits
				_, err := w.node(coordinator).Transact(ctx, req)
				wantOnly(t, err, partition.ErrUnavailable)
			})

			time.Sleep(300 * time.Millisecond)
			release()
			caller.Wait()
			cancel()

			w.expect(n1, hotKey, "full")
			w.expectNone(n1, "orders/1")
			w.expectNone(n1, "till")
		}

		time.Sleep(time.Second)
		if left := w.node(n1).finisher.finished.Load(); left != 0 {
			t.Errorf("%d attempts have left their locks to the primary", left)
		}
	})
}

// A large Prepare uses a different connection than its release, and so can arrive later. Its intent must not be
// attributed to the retry that has committed.
func TestPrepareThatArrivesAfterItsReleaseHasNoEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := twoNodesInMemory(t)
		defer w.close()
		large := string(make([]byte, 512<<10))
		w.put(n2, "opens the link", large)
		w.net.edit(func() { w.net.links[link{n2, n1, partition.Bulk}].last = time.Now().Add(time.Second) })

		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err := w.node(n2).Transact(ctx, newOrder("orders/1", large))
		wantOnly(t, err, partition.ErrUnavailable)

		if _, err := w.node(n1).Transact(t.Context(), newOrder("orders/1", large)); err != nil {
			t.Fatal(err)
		}
		w.put(n1, hotKey, "later")

		w.wait(3*time.Second, "the late intent is finished", func() bool { return w.node(n1).finisher.finished.Load() == 1 })
		w.expect(n1, hotKey, "later")
		w.expect(n1, "orders/1", "tea")
	})
}
