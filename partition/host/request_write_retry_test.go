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
)

// A write that is lost with its primary is retried at the next one, whose log has been truncated many times. A node
// that is in contact with the cluster learns the outcome there, however rarely it writes.
func TestWriteRetrySucceedsAfterFailover(t *testing.T) {
	const others = 1000 // writes: several times what a log keeps
	for _, c := range []struct {
		name   string
		before func(w *world, busy func()) // node 3 is the one that writes
	}{
		{"of a node that has just come", func(w *world, busy func()) {
			busy()
			w.shared.add(3)
			w.start(3, newDiskInMemory(), 1)
			w.waitUntilPlaced(10 * time.Second)
		}},
		{"of a node that has not written for long", func(w *world, busy func()) {
			w.shared.add(3)
			w.start(3, newDiskInMemory(), 1)
			w.put(3, "early", "v")
			busy()
		}},
		{"of a node that was disconnected meanwhile", func(w *world, busy func()) {
			w.shared.add(3)
			w.start(3, newDiskInMemory(), 1)
			w.put(3, "early", "v")

			w.net.cut(3, true)
			busy()
			w.net.detach(3) // the connections break
			w.net.attach(3, w.node(3).Host)
			w.node(3).Lost(1)
			w.node(3).Lost(2)
			w.net.cut(3, false)
		}},
		{"of a node that was disconnected with a replica, which then became primary", func(w *world, busy func()) {
			w.shared.place(func(int) []id { return []id{2, 1} })
			w.shared.add(3)
			w.start(3, newDiskInMemory(), 1)
			w.waitUntilPlaced(10 * time.Second)
			w.put(3, "early", "v") // to 2

			w.net.cut(3, true)
			w.node(3).Lost(1)
			w.shared.place(func(int) []id { return []id{1, 2} })
			w.waitUntilPlaced(10 * time.Second)
			time.Sleep(3 * time.Second) // the log keeps the last 2 s
			busy()
			w.net.cut(3, false)
		}},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, shape{partitions: 1, replicas: 2, nodes: 2})
				defer w.close()
				w.shared.place(func(int) []id { return []id{1, 2} })
				w.waitUntilPlaced(10 * time.Second)
				c.before(w, func() {
					for i := range others {
						w.put(1, fmt.Sprint("key", i%10), "v")
					}
				})

				w.isolate(1, true)
				w.put(3, "key", "lost, then found")
				w.expect(3, "key", "lost, then found")
				if primary := w.shared.latest().Rows[0].Primary; primary != 2 {
					t.Errorf("the primary is node %d, want node 2", primary)
				}
				w.isolate(1, false)
			})
		})
	}
}

// Writes lost with the primary are retried at the next one, where others meanwhile write more than a log keeps.
func TestWriteRetrySucceedsAfterFailoverUnderLoad(t *testing.T) {
	const writers, meanwhile = 100, 1000
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 2, nodes: 3})
		defer w.close()
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)

		var completed atomic.Int64
		ctx, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for i := range writers {
			wg.Go(func() {
				for ctx.Err() == nil {
					op := partition.Op{Kind: partition.OpPut, Key: []byte(fmt.Sprint("key", i)), Value: []byte("v")}
					if _, _, err := w.node(id(2+i%2)).Write(t.Context(), op); err != nil {
						t.Errorf("through node %d: %v", 2+i%2, err)
					}
					completed.Add(1)
					time.Sleep(200 * time.Microsecond) // the next primary, alone, takes no time
				}
			})
		}

		await := func(n int64) {
			target := completed.Load() + n
			w.wait(10*time.Second, "writes complete", func() bool { return completed.Load() >= target })
		}
		await(meanwhile)
		w.isolate(1, true)
		await(writers + meanwhile)

		stop()
		wg.Wait()
		w.isolate(1, false)
	})
}

// During one round trip, the partition gets more writes than the log's minimum length. Unless the log also kept the
// last 2 s, every commit sequence known to the distant node would already be trimmed.
func TestWriteFromDistantNodeSucceedsInBusyPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, shape{partitions: 1, replicas: 2, nodes: 2})
		defer w.close()
		w.shared.place(func(int) []id { return []id{1, 2} })
		w.waitUntilPlaced(10 * time.Second)
		w.net.edit(func() { w.net.delay = 30 * time.Millisecond })

		near, stop := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		put := func(ctx context.Context, through id, key string) error {
			_, _, err := w.node(through).Write(ctx, partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte("v")})
			return err
		}
		for i := range 500 {
			wg.Go(func() {
				for near.Err() == nil {
					if err := put(t.Context(), 1, fmt.Sprint("near", i)); err != nil {
						t.Error(err)
					}
				}
			})
		}
		time.Sleep(time.Second)

		far, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		if err := put(far, 2, "far"); err != nil {
			t.Error(err)
		}

		stop()
		wg.Wait()
	})
}
