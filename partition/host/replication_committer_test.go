package host

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
)

func TestGroupCommitSharesFsync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const fsync = 5 * time.Millisecond
		h, closeAll := openOn(t, newDisk(fsync), nil)
		defer closeAll()
		if err := write(h, "first"); err != nil { // creates the replica
			t.Fatal(err)
		}
		start := time.Now()
		var wg sync.WaitGroup
		for i := range 300 {
			wg.Go(func() {
				if err := write(h, fmt.Sprint("key", i)); err != nil {
					t.Error(err)
				}
				if took := time.Since(start); took < fsync {
					t.Errorf("acknowledged after %v, before any fsync", took)
				}
			})
		}
		wg.Wait()
		if took := time.Since(start); took > 4*fsync {
			t.Errorf("300 writes took %v, with an fsync of %v", took, fsync)
		}
	})
}

func TestCommitFailureIsFatalAndAcknowledgesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk(time.Millisecond)
		var fatal atomic.Int32
		h, closeAll := openOn(t, d, func(c *Config) {
			c.Fatal = func(error) { fatal.Add(1) }
		})
		defer closeAll()
		if err := write(h, "first"); err != nil {
			t.Fatal(err)
		}

		d.broken.Store(true)
		var wg sync.WaitGroup
		for i := range 20 {
			wg.Go(func() {
				// A write that arrives after the first failure is refused.
				if err := write(h, fmt.Sprint("key", i)); !errors.Is(err, partition.ErrUnavailable) {
					wantOnly(t, err, partition.ErrUnknown)
				}
			})
		}
		wg.Wait()
		synctest.Wait()

		if fatal.Load() != 1 {
			t.Errorf("Fatal was called %d times", fatal.Load())
		}
		_, err := h.Get(t.Context(), []byte("first"), 64<<10)
		wantOnly(t, err, partition.ErrUnavailable)
		wantOnly(t, write(h, "later"), partition.ErrUnavailable)
	})
}

func TestHungDiskIsNotFatalWhenNoNodeCanTakeOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk(0)
		h, closeAll := openOn(t, d, func(c *Config) {
			c.Timeout = time.Minute
			c.Fatal = func(err error) { t.Errorf("fatal: %v", err) }
		})
		defer closeAll()
		if err := write(h, "first"); err != nil {
			t.Fatal(err)
		}

		d.delay.Store(int64(30 * time.Second))
		stall := make(chan time.Duration, 1)
		time.AfterFunc(20*time.Second, func() {
			stall <- h.DiskStall()
			d.delay.Store(0)
		})

		if err := write(h, "second"); err != nil {
			t.Error(err)
		}
		if got := <-stall; got.Round(time.Second) != 20*time.Second {
			t.Errorf("after 20 s the stall was %v", got)
		}
	})
}

func TestStatusReportsLongestBatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk(0)
		h, closeAll := openOn(t, d, nil)
		defer closeAll()
		for _, delay := range []time.Duration{0, 1500 * time.Millisecond, 0} {
			d.delay.Store(int64(delay))
			if err := write(h, "key"); err != nil {
				t.Fatal(err)
			}
		}
		if got := h.Status().LongestBatch; got != 1500*time.Millisecond {
			t.Errorf("got %v, want 1.5s", got)
		}
	})
}

func TestWriteStallIsNotAHungDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &slowCompactions{FS: vfs.NewMem()}
		h, closeAll := openOn(t, d, func(c *Config) { c.Timeout = time.Hour })
		defer closeAll()
		d.delay.Store(int64(200 * time.Millisecond))
		defer d.delay.Store(0)
		random, debt := rand.NewChaCha8([32]byte{}), 0.0
		for i := range 2000 {
			op := partition.Op{Kind: partition.OpPut, Key: []byte{byte(i), 1}, Value: make([]byte, 50_000)}
			random.Read(op.Value)
			start := time.Now()
			if _, _, err := h.Write(context.Background(), op); err != nil {
				t.Fatal(err)
			}
			if time.Since(start) > HungDiskTimeout {
				if debt < maxToleratedDebt {
					t.Errorf("before the stall the debt was only %.2f", debt)
				}
				return
			}
			debt = h.cfg.Store.CompactionDebt()
		}
		t.Error("no write has stalled for long")
	})
}

func TestKeepReplicaOptionRetainsDataAfterPartitionMovesAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 4, replicas: 1, nodes: 2})
		defer w.close()
		kept := func(p partition.ID) bool { return p%2 == 0 }
		w.stop(w.node(1))
		w.edit = func(c *Config) { c.KeepReplica = kept }
		w.start(1, newDiskInMemory(), 2)
		for i := range 40 {
			w.put(1, fmt.Sprint("key", i), "v")
		}
		w.shared.place(func(int) []id { return []id{2} })
		w.waitUntilPlaced(10 * time.Second)
		w.wait(10*time.Second, "replicas are dropped", func() bool { return len(w.replicas(1)) == 2 })
		for p := range w.replicas(1) {
			if !kept(p) || len(w.records(1, p)) == 0 {
				t.Errorf("kept partition %d with %d keys", p, len(w.records(1, p)))
			}
		}
		// When the partition is placed here again, it starts with an empty replica, not with the retained one.
		w.shared.place(func(int) []id { return []id{2, 1} })
		w.waitUntilPlaced(10 * time.Second)
		w.waitUntilEqual(1, 2)
	})
}
