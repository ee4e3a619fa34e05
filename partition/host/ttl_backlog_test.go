package host

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/storage/storagetest"
	"pipelinedht/partition/txn"
)

// nodeWithBacklog starts a cold node whose sessions have all expired ten minutes ago or more.
func nodeWithBacklog(t *testing.T, sessions int, ttl time.Duration) *coldNode {
	n := startColdNode(t, sessionSet{sessions: sessions, partitions: 2, ttl: ttl}, vfs.NewMem(), "data")
	n.restartAfter(func() { time.Sleep(time.Until(n.firstExpiry) + ttl + 10*time.Minute) })
	return n
}

func TestBacklogOfExpiredKeysIsDeletedNearDiskSpeed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := nodeWithBacklog(t, 15_000, time.Hour)
		defer n.close()

		began := time.Now().Add(maxExpiryInterval)
		if late := n.lockLateness(); late > 500*time.Millisecond {
			t.Errorf("a lock has passed %v late", late)
		}

		time.Sleep(2 * time.Second) // so that the unfinished batch hardly counts
		if rate := (coldRate{keys: n.entries(), took: time.Since(began)}); rate.ofDisk() < 0.7 {
			t.Errorf("%d keys have expired in %v", rate.keys, rate.took)
		}
		if lag := n.node(1).Status().ExpiryLag; lag < 10*time.Minute {
			t.Errorf("the lag is %v", lag)
		}

		start := time.Now()
		n.node(1).expirer.pruneIndex(t.Context())
		if took := time.Since(start); took > 100*time.Millisecond {
			t.Errorf("pruning has read the backlog for %v", took)
		}
	})
}

// All sessions have the same expiry, so deleting them does not reduce the expirer's lag.
func TestExpirerAddsReadersWhenFallingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := nodeWithBacklog(t, 3000, time.Microsecond)
		defer n.close()
		n.wait(5*time.Second, "the pace rises", func() bool {
			synctest.Wait()
			return n.node(1).expirer.pace.readers() > minExpiryReaders
		})
	})
}

// More than a batch of stale entries come first, and all entries have the same time.
func TestExpirerClearsBacklogDespiteStaleEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sessions, replaced = 3000, 1500
		n := startColdNode(t, sessionSet{sessions: sessions, partitions: 1, ttl: time.Microsecond}, vfs.NewMem(), "data")
		defer n.close()
		n.writeAll(replaced, func(i int) partition.Op { return partition.Op{Kind: partition.OpPut, Key: n.key(i)} })
		n.restartAfter(func() { time.Sleep(2 * time.Hour) })
		n.del(1, "ready")

		time.Sleep(5 * time.Second)
		if left, lag := len(n.records(1, 0)), n.node(1).Status().ExpiryLag; left != replaced || lag != 0 {
			t.Errorf("%d keys are left, and the lag is %v", left, lag)
		}
		time.Sleep(pruneInterval)
		if left := n.indexedExpiries(1); left != 0 {
			t.Errorf("%d stale entries are left", left)
		}
	})
}

// When the expirer is behind, a transaction has to delete its expired keys itself.
func TestTransactionDeletesExpiredKeysTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startColdNode(t, sessionSet{sessions: 1000, partitions: 2, ttl: time.Minute}, vfs.NewMem(), "data")
		defer n.close()
		n.restartAfter(func() { time.Sleep(2 * time.Hour) })
		n.del(1, "ready")
		for p := range n.partitions {
			n.node(1).replicas.states[p].nextExpiry.take() // so that the expirer leaves them to the transaction
		}

		const fsync = 20 * time.Millisecond
		n.fsyncTime.Store(int64(fsync))
		n.disk.IsCold.Store(false)
		start := time.Now()
		n.transactOnSessions(0, txn.Operation{Op: partition.Op{Kind: partition.OpPut, Condition: partition.Condition{IfAbsent: true}}})

		if fsyncs := time.Since(start) / fsync; fsyncs > 16 {
			t.Errorf("%d lines have waited for %d fsyncs", txn.MaxLines, fsyncs)
		}
	})
}

// The step for the highest key comes first. Here that key has expired, so the first step is among those that are
// retried.
func TestTransactionTreatsExpiredKeysAsAbsent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := meteredNode(t, 1)
		defer w.close()
		large := string(randomBytes(1, txn.MaxValueBytes*2/3)) // so it must not count twice
		w.put(1, "large", large)
		w.putWithTTL(1, "old", "v", time.Minute)
		w.putWithTTL(1, "stale", large, time.Minute)
		time.Sleep(time.Second)
		w.node(1).replicas.states[0].nextExpiry.take() // so that the expirer leaves them to the transaction
		time.Sleep(time.Minute)

		create := putLine("old", "new")
		create.Op.Condition.IfAbsent = true
		lines := append(getLines("large", "stale"), create, putLine("anchor", "v"))
		resp, err := w.node(1).Transact(t.Context(), &txn.Request{Operations: lines})
		succeed(t, err)

		if string(resp.Results[0].Value) != large || resp.Results[1].Existed {
			t.Errorf("got %d bytes of the large value, and %d of the stale one", len(resp.Results[0].Value), len(resp.Results[1].Value))
		}
		w.expect(1, "old", "new")
	})
}

func TestWaiterWakesOnTimeAfterLockTTLIsShortened(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, _ := meteredNode(t, 1)
		defer w.close()
		w.putWithTTL(1, "lock", "mine", time.Hour)
		free := w.await(t.Context(), 1, partition.Wait{Key: []byte("lock"), Absent: true, Writes: true})
		time.Sleep(1100 * time.Millisecond)

		w.write(1, partition.Op{Kind: partition.OpRenew, Key: []byte("lock"), TTL: time.Second})
		w.node(1).replicas.states[0].nextExpiry.take() // so that the expirer leaves it to the waiter
		expectSoon(t, "the expiry of a lock", free, time.Second+2*expiryGrace)
	})
}

// refuseWritesWhile returns an edit of a host's Config.
func refuseWritesWhile(isRefusing *atomic.Bool) func(*Config) {
	return func(c *Config) {
		c.UnservedErr = func(partition.ID, time.Duration) error {
			if isRefusing.Load() {
				return errBroken
			}
			return nil
		}
	}
}

func TestRequestWaitingForKeyToExpireRetriesFailedDeletion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isRefusing atomic.Bool
		w := twoNodes(t, refuseWritesWhile(&isRefusing))
		defer w.close()
		w.putWithTTL(1, "lock", "mine", time.Second)
		w.node(1).replicas.states[0].nextExpiry.take() // so that the expirer leaves it to the waiter
		free := w.await(t.Context(), 1, partition.Wait{Key: []byte("lock"), Absent: true, Writes: true})

		isRefusing.Store(true)
		time.Sleep(2 * time.Second)
		isRefusing.Store(false)
		expectSoon(t, "the expiry of a lock", free, 2*expiryGrace)
	})
}

func TestFailedExpiryIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var isRefusing atomic.Bool
		h, closeAll := openTest(t, refuseWritesWhile(&isRefusing))
		defer closeAll()
		_, _, err := h.Write(t.Context(), partition.Op{Kind: partition.OpPut, Key: []byte("k"), TTL: time.Second})
		succeed(t, err)

		isRefusing.Store(true)
		time.Sleep(maxWriteDelay + 2*pruneInterval)
		isRefusing.Store(false)
		time.Sleep(time.Second)

		res, err := h.replicas.get(0, []byte("k"), 0)
		succeed(t, err)
		defer res.Close()
		if res.Found {
			t.Error("the value is still stored")
		}
	})
}

// The same expiryPace runs through all cases. The simulated disk is shared in proportion to the reads in flight.
func TestExpiryUsesJustEnoughReadersToKeepUp(t *testing.T) {
	var pace expiryPace
	for _, tt := range []struct {
		name         string
		behind       time.Duration
		duePerSecond float64
		clients      int
		least, most  int // readers
	}{
		{"on time", minExpiryInterval, 1e6, 64, minExpiryReaders, minExpiryReaders},
		{"losing to clients", time.Minute, 2000, 64, 128, maxExpiryReaders},
		{"beside many writers, who take a read for each key that they add", time.Minute, 1500, 256, 256, maxExpiryReaders},
		{"a burst on an idle disk", time.Minute, 1e6, 0, minExpiryReaders + 1, 8},
		{"gaining on clients", time.Minute, 400, 64, 8, 32},
		{"gaining on an idle disk", time.Hour, 400, 0, minExpiryReaders, minExpiryReaders},
	} {
		const settled = 15
		for batch := range 2 * settled {
			readers, keys := pace.readers(), pace.batchKeys()
			if batch >= settled && (readers < tt.least || readers > tt.most) {
				t.Fatalf("%s: %d readers, want %d to %d", tt.name, readers, tt.least, tt.most)
			}

			read := max(storagetest.ReadLatency, time.Duration(readers+tt.clients)*time.Second/storagetest.ReadsPerSecond)
			progress := time.Duration(float64(keys) / tt.duePerSecond * float64(time.Second))
			pace.adjust(tt.behind, progress, time.Duration(keys/readers)*read, read)
		}
	}
}

// The test runs the expiry passes itself, with simulated time stopped. It fills the caches first and discards the
// deletes, so that the store's own memory stays constant.
func TestMemoryDoesNotGrowWithBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const sessions, allowed = 20_000, 1 << 20 // a list of their names alone would take more
		n := nodeWithBacklog(t, sessions, time.Hour)
		defer n.close()
		n.disk.IsCold.Store(false)
		time.Sleep(maxExpiryInterval / 5)
		synctest.Wait()

		e := n.node(1).expirer
		for p := range partition.ID(n.partitions) {
			all, err := e.replicas.advance(p, &expiryScan{until: never / 2}, sessions)
			succeed(t, err)
			e.replicas.checkDue(t.Context(), all.keys, 1)
		}

		before := liveHeapBytes()
		deleted, growth := 0, 0
		e.batchNow = func(_ context.Context, deletes []*partition.Request) {
			deleted += len(deletes)
			growth = max(growth, liveHeapBytes()-before)
		}
		for e.removeExpired(t.Context()) == 0 {
		}

		if deleted != sessions || growth > allowed {
			t.Errorf("%d of %d sessions have expired, for which the heap has grown by %d bytes", deleted, sessions, growth)
		}
	})
}

func liveHeapBytes() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

// Each commit contains 500 puts, so it must also contain 500 deletes for expiry to keep up.
func TestExpiryKeepsUpWithBatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := startColdNode(t, sessionSet{partitions: 2}, vfs.NewMem(), "data")
		defer n.close()
		n.disk.IsCold.Store(false) // how many reads are cold would depend on when Pebble flushes
		n.fsyncTime.Store(int64(200 * time.Millisecond))
		for start := time.Now(); time.Since(start) < 3*time.Second; {
			n.putNew(500, time.Second)()
		}

		time.Sleep(2500 * time.Millisecond)
		if left := n.indexedExpiries(1); left > 0 {
			t.Errorf("%d keys are left", left)
		}
	})
}
