package host

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

// Limits on in-flight operations, in bytes of keys and values. An operation that would exceed a limit is rejected with
// partition.ErrUnavailable, and its router retries. A single operation is always admitted, however large.
const (
	maxInflightBytes  = 256 << 20 // on this node
	maxPartitionBytes = 32 << 20  // in one partition; after a failover a replica may need all of it in one message
	inflightOverhead  = 128       // added to the key and value of each operation
)

var (
	errPartitionFull = fmt.Errorf("%w: too many bytes of writes are waiting for replication in the key's partition", partition.ErrUnavailable)
	errNodeFull      = fmt.Errorf("%w: too many bytes of writes are waiting for replication at the primary", partition.ErrUnavailable)
)

// inflightOp is an operation that the core has accepted and will complete. It counts against the limits until then,
// even if its caller has timed out, because the core still holds its bytes.
type inflightOp struct {
	ticket     replica.Ticket
	partition  partition.ID
	bytes      int64
	write      bool
	step       txn.StepKind // transaction step, or noStep; part of the writeClass
	caller     rpc.Caller
	admittedAt time.Duration // value of inflightOps.uptime at admission

	finished   bool            // lockedCore.mu guards it
	done       *sync.WaitGroup // Done is called when the operation finishes; shared within a batch
	completion replica.Completion
	onComplete func(replica.Completion) // may be nil; called under lockedCore.mu, so it must not block
}

// wait returns the core's Completion, or an error if the wait is abandoned.
func (w *inflightOp) wait() (replica.Completion, error) {
	w.done.Wait()
	return w.completion, w.completion.Err
}

// finish releases the caller with a Completion. Only the first call has an effect.
func (w *inflightOp) finish(completion replica.Completion) {
	if !w.finished {
		w.finished = true
		w.completion = completion
		w.done.Done()
		if w.onComplete != nil {
			w.onComplete(completion)
		}
	}
}

// inflightOps tracks the operations that wait for the core's Completion. lockedCore.mu guards it.
type inflightOps struct {
	byTicket map[replica.Ticket]*inflightOp
	// bytes is the total size of all in-flight operations. It exceeds maxInflightBytes only if a single operation
	// accounts for all of it.
	bytes int64
	// partitionBytes is the size of each partition's in-flight operations, and sums to bytes. An element exceeds
	// maxPartitionBytes only if a single operation accounts for all of it.
	partitionBytes []int64
	lastTicket     replica.Ticket // only rises, so a ticket is never reused

	// tickBacklogs updates these fields on every tick.
	uptime           time.Duration // the sum of all ticks
	backloggedQueues []writeQueue
	backlogMap       *partition.Map // provides the in-sync nodes that a partition's writes wait for
}

// admit returns a new operation whose key and value have the given size, or an error if it would exceed a limit. If the
// core accepts the operation, the caller passes it to add.
func (ops *inflightOps) admit(caller rpc.Caller, p partition.ID, bytes int, write bool, step txn.StepKind) (*inflightOp, error) {
	ops.lastTicket++
	w := &inflightOp{ticket: ops.lastTicket, partition: p, write: write, step: step, caller: caller, admittedAt: ops.uptime}
	// Always admit steps that unlock a key, because the operations waiting for that key may be filling the limits.
	if step == txn.Resolve || step == txn.Abort || step == txn.Yield {
		return w, nil
	}

	w.bytes = int64(bytes + inflightOverhead)
	switch {
	case ops.partitionBytes[p] > 0 && ops.partitionBytes[p]+w.bytes > maxPartitionBytes:
		return nil, errPartitionFull
	case ops.bytes > 0 && ops.bytes+w.bytes > maxInflightBytes:
		return nil, errNodeFull
	case write && ops.wouldJoinBacklog(w):
		return nil, errBacklog
	}
	return w, nil
}

// add tracks an operation that the core has accepted, and counts its bytes against the limits until it completes.
func (ops *inflightOps) add(w *inflightOp, done *sync.WaitGroup) {
	w.done = done
	done.Add(1)
	ops.byTicket[w.ticket] = w
	ops.bytes += w.bytes
	ops.partitionBytes[w.partition] += w.bytes
}

// complete delivers the core's Completion, and releases the operation's bytes.
func (ops *inflightOps) complete(completion replica.Completion) {
	w := ops.byTicket[completion.Ticket]
	if w == nil {
		return
	}
	delete(ops.byTicket, completion.Ticket)
	ops.bytes -= w.bytes
	ops.partitionBytes[w.partition] -= w.bytes
	w.finish(completion)
}

// abandonWaits releases the callers of the operations for which shouldAbandon returns true. It is called once a tick,
// because a timer for each write would cost 2% of the write's CPU.
func (c *lockedCore) abandonWaits(shouldAbandon func(*inflightOp) bool) {
	c.mu.Lock()
	waiting := slices.Collect(maps.Values(c.inflight.byTicket))
	c.mu.Unlock()

	for _, w := range waiting {
		if shouldAbandon(w) {
			c.abandon(w)
		}
	}
}

// abandon releases the caller of an operation, unless the operation has finished.
func (c *lockedCore) abandon(w *inflightOp) {
	err := fmt.Errorf("%w: a write to the key is in progress", partition.ErrUnavailable)
	if w.write {
		err = fmt.Errorf("%w: not all replicas have stored the write yet", partition.ErrUnknown)
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	// If the operation is only waiting for a locked key, cancelling removes it from the queue, so it certainly has no
	// effect.
	if !w.finished {
		c.node.Cancel(w.ticket, w.partition)
		c.dispatchLocked()
	}
	w.finish(replica.Completion{Err: err})
}
