package host

import (
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

// Backlogs
//
// Once the core has accepted a write, the write is stored even if its caller times out. If clients write faster than a
// replica's disk, abandoned writes would fill maxInflightBytes, and each new write would wait a minute behind them. A
// primary therefore rejects writes while one of the partition's replicas has a backlog. The rejected writes wait at the
// nodes that received them from clients, and are dropped when those clients time out.

// A replica has a backlog if more than maxBacklogBytes of writes are waiting for it, and the oldest has waited for
// backlogAge.
const (
	maxBacklogBytes = 4 << 20
	backlogAge      = 3 * time.Second
)

var errBacklog = fmt.Errorf("%w: a replica has a write backlog of several seconds", partition.ErrUnavailable)

// writeQueue identifies the writes of one class that are waiting for one node, possibly the local node.
type writeQueue struct {
	node  partition.NodeID
	class writeClass
}

// writeClass groups writes so that a backlog in one class does not cause rejections in another. The backlog limit
// applies to each class separately.
type writeClass struct {
	// isLarge separates large values, which take seconds on a slow link while small writes overtake them.
	isLarge bool
	// step gives each kind of transaction step its own queue, because one rejected step restarts the whole transaction.
	// In a queue shared with other writes, a transaction would rarely succeed under load: its Prepare steps would need
	// all of its primaries to be free of a backlog at once, and a new backlog would tend to form before its Decide step
	// arrived.
	step txn.StepKind
}

// noStep is the step kind of an operation that is not part of a transaction.
const noStep txn.StepKind = 0

// backlogStep returns the writeClass.step for s. A single write with an idempotency key is executed as a Decide, but is
// classed with plain writes because it is just as cheap to retry.
func backlogStep(s *txn.Step) txn.StepKind {
	isSingleWrite := s.Kind == txn.Decide && s.Operation.Writes() && len(s.Receipt.Partitions) == 0
	if isSingleWrite {
		return noStep
	}
	return s.Kind
}

func (w *inflightOp) class() writeClass {
	return writeClass{isLarge: w.bytes > rpc.MaxBatchedValue, step: w.step}
}

// tickBacklogs advances uptime by one tick, and recomputes which queues have a backlog.
func (ops *inflightOps) tickBacklogs(core *replica.Node, m *partition.Map) {
	ops.uptime += tickInterval
	ops.backloggedQueues, ops.backlogMap = nil, m

	hasOverdue := false
	for _, w := range ops.byTicket {
		hasOverdue = hasOverdue || ops.isOverdue(w)
	}
	if !hasOverdue {
		return
	}

	bytes := make(map[writeQueue]int64)
	overdue := make(map[writeQueue]bool)
	isWrite := func(w *inflightOp) bool { return w.write }
	for _, w := range ops.blocked(core, isWrite) {
		if w.Lock {
			continue
		}
		q := writeQueue{w.Replica, w.op.class()}
		bytes[q] += w.op.bytes
		overdue[q] = overdue[q] || ops.isOverdue(w.op)
	}

	for q := range bytes {
		if overdue[q] && bytes[q] > maxBacklogBytes {
			ops.backloggedQueues = append(ops.backloggedQueues, q)
		}
	}
}

func (ops *inflightOps) isOverdue(w *inflightOp) bool { return ops.uptime-w.admittedAt >= backlogAge }

// wouldJoinBacklog reports whether a write would add to a backlog of its class.
func (ops *inflightOps) wouldJoinBacklog(w *inflightOp) bool {
	return slices.ContainsFunc(ops.backloggedQueues, func(q writeQueue) bool {
		return q.class == w.class() && slices.Contains(ops.backlogMap.Rows[w.partition].InSync, q.node)
	})
}
