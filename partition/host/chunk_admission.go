package host

import (
	"context"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
)

// chunkAdmission is the admission control for chunks of transfers. Several senders fill a store faster than it can
// compact. Its writes would then stall for many seconds, the clients' writes among them. So while compactions are
// behind, a chunk waits here. A sender has few chunks unacknowledged, so that slows it, and bounds this queue.
type chunkAdmission struct {
	core       *lockedCore
	admits     func(m *partition.Map, p partition.ID, bytes int) bool // Config.Admits
	currentMap func() *partition.Map
	debt       func() float64 // Store.CompactionDebt
	queue      *queue[receivedChunk]
}

type receivedChunk struct {
	from       partition.NodeID
	inc        partition.Incarnation
	chunk      *replica.Chunk
	receivedAt time.Time
}

const (
	// maxToleratedDebt is twice the debt at which compactions begin.
	maxToleratedDebt = 1.0 / 3
	// maxChunkWait is how long a chunk waits at the highest debt. Its sender gives up after twice as long.
	maxChunkWait     = 5 * time.Second
	debtPollInterval = 50 * time.Millisecond
)

// add takes a chunk in. A first one does not wait: it may be a recovery, and its sender does not repeat it.
func (ca *chunkAdmission) add(a receivedChunk) {
	if a.chunk.Head != nil {
		ca.admit(a)
	} else {
		ca.queue.push(a)
	}
}

// admit passes a chunk to the core if there is room for it, beside those that are being stored.
func (ca *chunkAdmission) admit(a receivedChunk) {
	if ca.admits != nil {
		bytes := chunkSize(a.chunk)
		ca.core.do(func(core *replica.Node, _ health.Instant) { bytes += core.UnstoredChunkBytes() })
		if !ca.admits(ca.currentMap(), a.chunk.Partition, bytes) {
			return
		}
	}
	ca.core.do(func(core *replica.Node, now health.Instant) { core.Receive(a.from, a.inc, a.chunk, now) })
}

// run passes the chunks to the core in their order, until ctx ends.
func (ca *chunkAdmission) run(ctx context.Context) {
	for a := range ca.queue.all(ctx) {
		for ctx.Err() == nil && ca.mustWait(time.Since(a.receivedAt)) {
			sleep(ctx, debtPollInterval)
		}
		ca.admit(a)
	}
}

func (ca *chunkAdmission) mustWait(waited time.Duration) bool {
	debt := ca.debt()
	return debt >= maxToleratedDebt && waited.Seconds() < debt*maxChunkWait.Seconds()
}
