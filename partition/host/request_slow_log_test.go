package host

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition/latency"
	"pipelinedht/partition/storage"
)

// withDisks runs a test on three nodes, of which the first leads the only partition.
func withDisks(t *testing.T, test func(t *testing.T, w *world, disks map[id]*disk)) {
	synctest.Test(t, func(t *testing.T) {
		disks := make(map[id]*disk)
		w := &world{t: t, shared: newSharedMap(shape{partitions: 1, replicas: 3, nodes: 3}), net: newNetwork(7), nodes: make(map[id]*node)}
		w.edit = func(c *Config) {
			disks[c.Self] = newDisk(0)
			err := c.Store.Close()
			if err == nil {
				c.Store, err = storage.Open(storage.Options{Dir: "data", FS: disks[c.Self], Logger: slog.New(slog.DiscardHandler)})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range []id{1, 2, 3} {
			w.start(n, nil, 1)
		}
		defer w.close()

		w.shared.place(spread(1, 2, 3))
		w.waitUntilPlaced(10 * time.Second)
		test(t, w, disks)
	})
}

func (w *world) peerName(n id) string {
	peer, _ := w.node(1).Map().Peer(n)
	return peer.Name
}

// expectWait writes the key k through a node, and checks what that has waited for at node 1.
func (w *world) expectWait(through id, want string) {
	w.t.Helper()
	trace := &latency.Trace{Context: w.t.Context()}
	start := time.Now()
	_, _, err := w.node(through).Write(trace, putLine("k", "v").Op)

	got := trace.Longest(time.Since(start))
	if err != nil || got.What != want || got.Primary != w.peerName(1) {
		w.t.Errorf("through node %d: waited for %+v, with the error %v, want %q", through, trace.Waits(), err, want)
	}
}

func TestTraceAndHistogramsNameTheSlowDisk(t *testing.T) {
	const delay = 700 * time.Millisecond
	for _, c := range []struct {
		slow, through id
		want          string
	}{{1, 1, "the disk of "}, {1, 2, "the disk of "}, {3, 2, "the acknowledgement of "}} {
		withDisks(t, func(t *testing.T, w *world, disks map[id]*disk) {
			disks[c.slow].delay.Store(int64(delay))
			w.expectWait(c.through, c.want+w.peerName(c.slow))
			disks[c.slow].delay.Store(0)

			for n := range disks {
				fsyncs := w.node(n).Status().Fsyncs.Seconds
				acks := w.node(1).Status().Acks[w.peerName(n)].Seconds
				isSlow := n == c.slow
				if (fsyncs >= delay.Seconds()) != isSlow || (n != 1 && (acks >= delay.Seconds()) != isSlow) {
					t.Errorf("node %d is slow, and node %d has %v s of fsyncs and %v s of acknowledgements", c.slow, n, fsyncs, acks)
				}
			}
		})
	}
}

func TestLockWaitAppearsInTraceAndStatus(t *testing.T) {
	withDisks(t, func(t *testing.T, w *world, _ map[id]*disk) {
		release := w.lock(3, putLine("k", "locked"))
		go w.expectWait(1, latency.Lock)
		go w.expectWait(2, latency.Lock)
		time.Sleep(900 * time.Millisecond)
		queues := w.node(1).Status().LockQueues
		if queues["k"] != 2 {
			t.Errorf("got the queues %v, want two requests at k", queues)
		}

		// Now the lock is stuck, so the primary refuses with an error that names the key.
		time.Sleep(300 * time.Millisecond)
		time.AfterFunc(2*time.Second, release)
		w.expectWait(2, latency.Lock)
		time.Sleep(time.Second)
	})
}
