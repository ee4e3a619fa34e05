package host

import (
	"context"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/replica"
)

// chunkAdmission is the admission control for incoming transfer chunks. Several senders can fill a store faster than it
// compacts, which would stall all writes, including clients' writes, for many seconds. Chunks therefore wait here while
// compactions are behind. A sender has only a few unacknowledged chunks, so the wait slows the sender and bounds the
// queue.
type chunkAdmission struct {
	core       *lockedCore
	admits     func(m *partition.Map, p partition.ID, bytes int) bool // Config.AdmitChunk
	currentMap func() *partition.Map
	// debt returns how far the store's compactions are behind (storage.Store.CompactionDebt).
	debt  func() float64
	queue *queue[receivedChunk]

	// mu is held from a chunk's free space check until the core has counted its bytes. The first chunks of transfers
	// are admitted concurrently, and would otherwise all claim the same free space.
	mu sync.Mutex
}

type receivedChunk struct {
	from       partition.NodeID
	inc        partition.Incarnation
	chunk      *replica.Chunk
	receivedAt time.Time
}

const (
	// maxToleratedDebt is the compaction debt from which background writes wait. It is twice the debt at which
	// compactions start.
	maxToleratedDebt = 1.0 / 3
	// maxChunkWait is how long a chunk waits at the highest compaction debt. It is half of the sender's timeout.
	maxChunkWait     = 5 * time.Second
	debtPollInterval = 50 * time.Millisecond
)

// add queues a chunk. The first chunk of a transfer skips the queue, because it may belong to a recovery and is never
// resent.
func (ca *chunkAdmission) add(a receivedChunk) {
	if a.chunk.Head != nil {
		ca.admit(a)
	} else {
		ca.queue.push(a)
	}
}

// admit passes a chunk to the core if the store has space for it and for the chunks that are still being stored.
// Otherwise it drops the chunk.
func (ca *chunkAdmission) admit(a receivedChunk) {
	if ca.admits != nil {
		ca.mu.Lock()
		defer ca.mu.Unlock()
		bytes := chunkSize(a.chunk)
		ca.core.do(func(core *replica.Node, _ health.Instant) { bytes += core.UnstoredChunkBytes() })
		if !ca.admits(ca.currentMap(), a.chunk.Partition, bytes) {
			return
		}
	}
	ca.core.do(func(core *replica.Node, now health.Instant) { core.Receive(a.from, a.inc, a.chunk, now) })
}

// run admits the queued chunks in order, until ctx is done.
func (ca *chunkAdmission) run(ctx context.Context) {
	for a := range ca.queue.all(ctx) {
		for ctx.Err() == nil && ca.mustWait(time.Since(a.receivedAt)) {
			notify.Sleep(ctx, debtPollInterval)
		}
		ca.admit(a)
	}
}

func (ca *chunkAdmission) mustWait(waited time.Duration) bool {
	debt := ca.debt()
	return debt >= maxToleratedDebt && waited.Seconds() < debt*maxChunkWait.Seconds()
}
