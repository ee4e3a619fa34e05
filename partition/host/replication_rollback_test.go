package host

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
)

// lossyNet loses the responses to the next few calls, which their receivers have executed.
type lossyNet struct {
	Net
	toLose atomic.Int64
}

func (n *lossyNet) Call(ctx context.Context, to id, lane partition.Lane, body ...[]byte) ([]byte, error) {
	resp, err := n.Net.Call(ctx, to, lane, body...)
	isSuccess := err == nil && resp[0] == 0
	if isSuccess && n.toLose.Add(-1) >= 0 {
		return nil, errLost
	}
	return resp, err
}

// rollbackWorld has two partitions with replicas on nodes 1 and 2. Node 3 has no replica, and stays up.
type rollbackWorld struct {
	*world
	lossy  lossyNet // the network of node 3
	images map[id]*vfs.MemFS
}

// lostWrites is the number of writes per partition that the images lack.
const lostWrites = 20

// withRollbackWorld takes disk images of nodes 1 and 2, writes through node 3, and then runs the test.
func withRollbackWorld(t *testing.T, test func(w *rollbackWorld)) {
	synctest.Test(t, func(t *testing.T) {
		w := &rollbackWorld{world: newWorld(t, shape{partitions: 2, replicas: 2, nodes: 2}), images: make(map[id]*vfs.MemFS)}
		defer w.close()
		w.shared.place(spread(1, 2))
		w.shared.add(3)
		w.edit = func(c *Config) { w.lossy.Net, c.Net = c.Net, &w.lossy }
		w.start(3, nil, 1)
		w.edit = nil
		w.waitUntilPlaced(10 * time.Second)

		for _, n := range []id{1, 2} {
			w.images[n] = w.node(n).disk.CrashClone(vfs.CrashCloneCfg{})
		}
		for range lostWrites {
			w.put(3, w.keyIn(0), "lost")
			w.put(3, w.keyIn(1), "lost")
		}
		test(w)
	})
}

func (w *rollbackWorld) killReplicas() {
	w.kill(1)
	w.kill(2)
}

func (w *rollbackWorld) startFromImages() {
	w.start(1, w.images[1], 2)
	w.start(2, w.images[2], 2)
	w.waitUntilPlaced(10 * time.Second)
}

func (w *rollbackWorld) restoreImages() {
	w.killReplicas()
	w.startFromImages()
}

func increment(by int64) partition.Op {
	return partition.Op{Kind: partition.OpAdd, Key: []byte("counter"), Add: partition.Add{By: by}}
}

// Node 3 remembers a commit sequence beyond the end of the restored log.
func TestWriteAfterImageRestoreAppliesOnceIfResponseIsLost(t *testing.T) {
	withRollbackWorld(t, func(w *rollbackWorld) {
		w.restoreImages()

		w.lossy.toLose.Store(1)
		if sum := w.write(3, increment(1)).Sum; sum != 1 {
			w.t.Errorf("the counter is %d after one increment", sum)
		}
		if w.lossy.toLose.Load() >= 0 {
			w.t.Error("the write was not retried")
		}
	})
}

func TestBatchSucceedsAfterImageRestore(t *testing.T) {
	withRollbackWorld(t, func(w *rollbackWorld) {
		w.restoreImages()

		req := &partition.Request{Op: increment(1)}
		w.node(3).Batch(w.t.Context(), []*partition.Request{req})
		if req.Err != nil || req.Outcome.Sum != 1 {
			w.t.Errorf("got %+v, %v; want the sum 1", req.Outcome, req.Err)
		}
	})
}

// The first attempt precedes the restore, so all retries carry a commit sequence of the lost log.
func TestWriteDuringImageRestoreAppliesAtMostOnce(t *testing.T) {
	withRollbackWorld(t, func(w *rollbackWorld) {
		w.net.cut(3, true)
		result := make(chan error)
		go func() {
			_, _, err := w.node(3).Write(w.t.Context(), increment(1))
			result <- err
		}()
		synctest.Wait()

		w.killReplicas()
		w.lossy.toLose.Store(1)
		w.net.cut(3, false)
		w.startFromImages()

		err := <-result
		if sum := w.write(1, increment(0)).Sum; sum > 1 || !errors.Is(err, partition.ErrUnknown) {
			w.t.Errorf("the counter is %d after one increment, which returned %v; want an unknown outcome", sum, err)
		}
	})
}
