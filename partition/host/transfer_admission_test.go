package host

import (
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
)

// Chunks that are checked at the same time would all count on the same free space.
func TestChunksOfSeveralSendersAreCheckedOneAtATime(t *testing.T) {
	var checking atomic.Int32
	ca := &chunkAdmission{
		core:       &lockedCore{stopErr: partition.ErrUnavailable},
		currentMap: func() *partition.Map { return nil },
		admits: func(*partition.Map, partition.ID, int) bool {
			defer checking.Add(-1)
			if checking.Add(1) > 1 {
				t.Error("two chunks are checked at once")
			}
			for range 100 {
				runtime.Gosched()
			}
			return true
		},
	}
	var senders sync.WaitGroup
	for range 8 {
		senders.Go(func() { ca.admit(receivedChunk{chunk: new(replica.Chunk)}) })
	}
	senders.Wait()
}

func TestChunkAdmissionSlowsTransferUnderCompactionDebt(t *testing.T) {
	const size = 3 << 20
	var took [2]time.Duration
	for debt := range took {
		synctest.Test(t, func(t *testing.T) {
			w := largePartition(t, size, vfs.NewMem, nil)
			defer w.close()
			w.node(4).admission.debt = func() float64 { return float64(debt) }
			before, start := w.transferred(1), time.Now()
			w.shared.place(spread(1, 2, 4))
			w.waitUntilPlaced(time.Minute)
			took[debt] = time.Since(start)
			w.waitUntilEqual(1, 2, 4)
			if got := w.transferred(1) - before; got > size*11/10 {
				t.Errorf("debt %d: %d bytes were read for a partition of %d", debt, got, size)
			}
		})
	}
	if took[0] >= maxChunkWait || took[1] < 2*maxChunkWait {
		t.Errorf("in simulated time it took %v without debt, and %v with the highest", took[0], took[1])
	}
}
