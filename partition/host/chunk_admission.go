package host

import (
	"context"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
)

// arrivals is the admission control for chunks of transfers. Several senders fill a store faster than it can
// compact. Its writes would then stall for many seconds, the clients' writes among them. So while compactions are
// behind, a chunk waits here. A sender has few chunks unacknowledged, so that slows it, and bounds this queue.
type arrivals struct {
	*copies
	debt  func() float64 // Store.CompactionDebt
	queue *queue[arrivedChunk]
}

type arrivedChunk struct {
	from  partition.NodeID
	inc   partition.Incarnation
	chunk *replica.Chunk
	at    time.Time
}

const (
	// tolerableDebt is twice the debt at which compactions begin.
	tolerableDebt = 1.0 / 3
	// maxChunkWait is how long a chunk waits at the highest debt. Its sender gives up after twice as long.
	maxChunkWait = 5 * time.Second
	debtPoll     = 50 * time.Millisecond
)

// add takes a chunk in. A first one does not wait: it may be a recovery, and its sender does not repeat it.
func (as *arrivals) add(a arrivedChunk) {
	if a.chunk.Head != nil {
		as.admit(a)
	} else {
		as.queue.push(a)
	}
}

// admit passes a chunk to the core if there is room for it, beside those that are being stored.
func (as *arrivals) admit(a arrivedChunk) {
	if admits := as.cfg.Admits; admits != nil {
		bytes := chunkSize(a.chunk)
		as.core.do(func(core *replica.Node, _ health.Instant) { bytes += core.UnstoredChunkBytes() })
		if !admits(as.router.Map(), a.chunk.Partition, bytes) {
			return
		}
	}
	as.core.do(func(core *replica.Node, now health.Instant) { core.Receive(a.from, a.inc, a.chunk, now) })
}

// run passes the chunks to the core in their order, until ctx ends.
func (as *arrivals) run(ctx context.Context) {
	for a := range as.queue.all(ctx) {
		for ctx.Err() == nil && as.mustWait(time.Since(a.at)) {
			sleep(ctx, debtPoll)
		}
		as.admit(a)
	}
}

func (as *arrivals) mustWait(waited time.Duration) bool {
	debt := as.debt()
	return debt >= tolerableDebt && waited.Seconds() < debt*maxChunkWait.Seconds()
}
