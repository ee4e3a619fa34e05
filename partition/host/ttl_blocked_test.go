package host

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// A transaction keeps its locks for as long as its deciding partition is away.
func TestExpiryIndexPruningContinuesPastLockedKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openTest(t, nil)
		defer closeAll()
		succeed(t, write(h, "k"))

		slot := h.replicas.slot(0)
		b := h.cfg.Store.NewBatch()
		put := func(key []byte, expires partition.Time) {
			b.Put(slot, partition.KeyState{Key: key, Found: true, Timestamp: 1, Expires: expires})
		}
		put([]byte("locked"), 1)
		put(txn.IntentKey([]byte("locked")), 0)
		put([]byte("replaced"), 2)
		put([]byte("replaced"), 0)
		succeed(t, b.Commit())

		expectAfterPruning := func(want int) {
			t.Helper()
			h.expirer.pruneIndex(t.Context())
			left, err := h.replicas.advance(0, &expiryScan{until: 2}, maxPruneBatch)
			if len(left.keys) != want || err != nil {
				t.Errorf("%d entries are left, want %d: %v", len(left.keys), want, err)
			}
		}
		expectAfterPruning(1)

		b.Reset()
		put([]byte("locked"), 0)
		succeed(t, b.Commit())
		expectAfterPruning(0)
	})
}

// A delayed write, for example on a lagging follower, may recreate an index entry that pruning has just found stale. If
// pruning deleted the entry, the expirer would never find the value.
func TestExpiryIndexKeepsStaleEntryThatDelayedWriteMayNeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h, closeAll := openTest(t, nil)
		defer closeAll()
		succeed(t, write(h, "k"))
		now, err := h.ttlClock.now()
		succeed(t, err)

		b := h.cfg.Store.NewBatch()
		for _, expires := range []partition.Time{now - 1, 0} {
			b.Put(h.replicas.slot(0), partition.KeyState{Key: []byte("k"), Found: true, Timestamp: 1, Expires: expires})
		}
		succeed(t, b.Commit())

		h.expirer.pruneIndex(t.Context())
		left, err := h.replicas.advance(0, &expiryScan{until: now}, maxPruneBatch)
		if len(left.keys) != 1 || err != nil {
			t.Errorf("%d entries are left, want 1: %v", len(left.keys), err)
		}
	})
}

// The test inspects the store directly, because reading or awaiting an expired key would delete it without the expirer.
func TestExpirerIsNotBlockedByPartitionWithoutFollowers(t *testing.T) {
	for _, isMarkedDown := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, shape{partitions: 2, replicas: 3, nodes: 5})
			defer w.close()
			w.shared.place(func(p int) []id { return [][]id{{1, 2, 3}, {1, 4, 5}}[p] })
			w.waitUntilPlaced(10 * time.Second)
			w.writeAll(100, func(i int) partition.Op {
				ttl := time.Second + time.Duration(i)*10*time.Millisecond
				return partition.Op{Kind: partition.OpPut, Key: fmt.Append(nil, i), TTL: ttl}
			})

			time.Sleep(900 * time.Millisecond)
			w.kill(2)
			w.kill(3)
			if isMarkedDown {
				w.shared.markDown(2, 3)
			}

			w.wait(3*time.Second, "the expiry of the other partition's keys", func() bool { return len(w.records(1, 1)) == 0 })
		})
	}
}
