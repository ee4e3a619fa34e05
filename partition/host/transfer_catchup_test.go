package host

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
)

// largePartition is a world of one partition with that many bytes on three nodes. Node 1 is primary.
func largePartition(t *testing.T, bytes int, newDisk func() *vfs.MemFS, edit func(*Config)) *world {
	w := &world{t: t, shared: newSharedMap(shape{partitions: 1, replicas: 3, nodes: 4}), net: newNetwork(7), nodes: make(map[id]*node), edit: edit}
	for _, id := range []id{1, 2, 3, 4} {
		w.start(id, newDisk(), 1)
	}
	w.shared.place(spread(1, 2, 3))
	w.waitUntilPlaced(10 * time.Second)
	for i := range bytes / 30_000 {
		w.put(1, fmt.Sprint("cold", i), strings.Repeat("v", 30_000))
	}
	return w
}

// writeHotKey writes one key 100 times a second, until the function that it returns is called.
func (w *world) writeHotKey(through id) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done, n := make(chan struct{}), w.node(through)
	go func() {
		defer close(done)
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			op := partition.Op{Kind: partition.OpPut, Key: []byte("hot"), Value: []byte(time.Now().String())}
			if _, _, err := n.Write(ctx, op); err != nil && ctx.Err() == nil {
				w.t.Error(err)
			}
		}
	}()
	return func() { cancel(); <-done }
}

func (w *world) transferred(from ...id) (bytes int64) {
	for _, id := range from {
		bytes += w.node(id).Status().Totals.TransferBytes
	}
	return bytes
}

// The primary changes, and then restarts, while the replica is away. The keys that it has missed fill several pages.
func TestCatchUpSendsOnlyMissedKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := largePartition(t, 1<<20, newDiskInMemory, nil)
		defer w.close()

		disk := w.kill(3)
		const changed = 3 * compactedPageSize
		for i := range changed {
			w.put(1, fmt.Sprint("new", i), "value")
			time.Sleep(10 * time.Millisecond)
		}
		w.del(1, "cold7")

		w.shared.place(spread(2, 1, 3))
		w.wait(10*time.Second, "node 2 is primary", func() bool { return w.shared.latest().Rows[0].Primary == 2 })
		w.start(2, w.kill(2), 2)
		stop := w.writeHotKey(4)
		time.Sleep(10 * time.Second)

		before := w.transferred(1, 2)
		w.start(3, disk, 2)
		w.waitUntilPlaced(10 * time.Second)
		stop()

		w.waitUntilEqual(1, 2, 3)
		if got, limit := w.transferred(1, 2)-before, int64(2*changed*(recordOverhead+12)); got > limit {
			t.Errorf("%d bytes were sent for %d small changes, want at most %d", got, changed, limit)
		}
		w.wait(5*time.Second, "the compacted logs are dropped", func() bool {
			return w.replicas(1)[0].Position.Compacted.Entries+w.replicas(2)[0].Position.Compacted.Entries == 0
		})
	})
}

// The snapshot takes ten times as long as the period that the log covers.
func TestCatchUpSendsOneSnapshotDespiteHotKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 3 << 20
		w := largePartition(t, size, vfs.NewMem, func(c *Config) { c.BackgroundRate = size / 30 })
		defer w.close()
		stop := w.writeHotKey(2)
		before := w.transferred(1)
		w.shared.place(spread(1, 2, 4))
		w.waitUntilPlaced(time.Minute)
		stop()
		w.waitUntilEqual(1, 2, 4)
		if got := w.transferred(1) - before; got > size*12/10 {
			t.Errorf("%d bytes were sent for a partition of %d", got, size)
		}
	})
}
