package host

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition/txn"
)

const largeTxnKeys = 20

// contendedWorld starts n1 as the only replica of all keys, and three nodes that only coordinate.
func contendedWorld(t *testing.T) *world {
	w := &world{t: t, shared: newSharedMap(shape{partitions: 1, replicas: 1, nodes: 4}), net: newNetwork(7), nodes: make(map[id]*node)}
	w.edit = func(c *Config) { c.Timeout = txn.Timeout }
	for n := range id(4) {
		w.start(n+1, nil, 1)
	}
	w.put(n2, hotKey, "full")
	time.Sleep(time.Second) // until all know the TTL clock
	return w
}

func putAll(prefix string, numbers []int) *txn.Request {
	req := new(txn.Request)
	for _, n := range numbers {
		req.Lines = append(req.Lines, putLine(fmt.Sprint(prefix, n), "value"))
	}
	return req
}

// transactAll runs count transactions at once, spread over the coordinators.
func (w *world) transactAll(count int, request func(i int) *txn.Request) {
	var callers sync.WaitGroup
	for i := range count {
		req := request(i)
		callers.Go(func() {
			if _, err := w.node(n2+id(i%3)).Transact(w.t.Context(), req); err != nil {
				w.t.Errorf("transaction %d: %v", i, err)
			}
		})
	}
	callers.Wait()
}

func TestBacklogOfOverlappingTransactionsWritesFewExtraEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := contendedWorld(t)
		defer w.close()

		const count, keys = 240, 2000
		random := rand.New(rand.NewPCG(1, 2))
		w.transactAll(count, func(int) *txn.Request { return putAll("key", random.Perm(keys)[:largeTxnKeys]) })

		// A commit takes about 60 entries without conflicts. This backlog takes about 85 with turns, and 110 without.
		const maxEntries = 97
		if entries := w.replicas(n1)[0].Position.Last.Seq / count; entries > maxEntries {
			t.Errorf("a commit took %d entries, want at most %d", entries, maxEntries)
		}
	})
}

func TestTransactionsOnStuckKeyDoNotDelayOtherOverlappingTransactions(t *testing.T) {
	t.Run("first attempts on unrelated keys", func(t *testing.T) { testStuckBacklog(t, 200*time.Millisecond, "b") })
	t.Run("retries that share a free key", func(t *testing.T) { testStuckBacklog(t, 10*time.Second, "a") })
}

// testStuckBacklog starts transactions that write a5 and a stuck key. When they have reached the given age, it runs
// others on the keys prefix1 to prefix5.
func testStuckBacklog(t *testing.T, age time.Duration, prefix string) {
	synctest.Test(t, func(t *testing.T) {
		w := contendedWorld(t)
		defer w.close()
		const delay = 20 * time.Millisecond
		w.net.edit(func() { w.net.delay = delay })
		defer w.lock(n1, putLine(hotKey, "locked"))()

		ctx, cancel := context.WithCancel(t.Context())
		var stuck sync.WaitGroup
		for i := range 60 {
			req := putAll(fmt.Sprint("a/", i, "/"), []int{1, 2, 3, 4})
			req.Lines = append(req.Lines, putLine(hotKey, "less"), putLine("a5", "value"))
			stuck.Go(func() { _, _ = w.node(n2).Transact(ctx, req) })
		}
		time.Sleep(age)

		start := time.Now()
		w.transactAll(6, func(int) *txn.Request { return putAll(prefix, []int{1, 2, 3, 4, 5}) })
		if roundTrips := time.Since(start) / (2 * delay); roundTrips > 30 {
			t.Errorf("6 transactions took %d simulated round trips, want at most 5 each", roundTrips)
		}
		cancel()
		stuck.Wait()
	})
}
