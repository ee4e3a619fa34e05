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
// A write that the core has accepted is stored even if its caller has given up. When clients offer more than a replica's
// disk takes, such writes would fill maxInflightBytes, and each new one would wait a minute behind them. So a primary takes
// no further writes for a replica that has a backlog. They wait at the nodes that took them, and end with their callers.

// A replica has a backlog while over maxBacklogBytes wait for it, and some of them for backlogAge.
const (
	maxBacklogBytes = 4 << 20
	backlogAge      = 3 * time.Second
)

var errBacklog = fmt.Errorf("%w: a replica is seconds behind with its writes", partition.ErrUnavailable)

// writeQueue names the writes of one class that wait for one node, which may be this one.
type writeQueue struct {
	node  partition.NodeID
	class writeClass
}

// writeClass sets writes apart that must not be refused for each other's backlog. Each class has the same limit, so none
// can pile up.
type writeClass struct {
	// On a thin link a large value takes seconds, and small writes overtake it.
	isLarge bool
	// A transaction starts over if any step is refused. Its Prepares would have to find all their primaries without a
	// backlog at once. And its Decide comes when they have waited through the queue, which is just when that is overdue.
	step txn.StepKind
}

// noStep is the step of an operation on a single key.
const noStep txn.StepKind = 0

// backlogStep returns the step in the class of s. A write with an idempotency key is a Decide, but a refusal costs it no
// more than any other write.
func backlogStep(s *txn.Step) txn.StepKind {
	isSingleWrite := s.Kind == txn.Decide && s.Line.Writes() && len(s.Receipt.Partitions) == 0
	if isSingleWrite {
		return noStep
	}
	return s.Kind
}

func (w *inflightOp) class() writeClass {
	return writeClass{isLarge: w.bytes > rpc.MaxBatchedValue, step: w.step}
}

// tickBacklogs ages the operations, and finds the queues that have a backlog.
func (ops *inflightOps) tickBacklogs(core *replica.Node, m *partition.Map) {
	ops.uptime += tickInterval
	ops.backlogged, ops.backlogMap = nil, m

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
			ops.backlogged = append(ops.backlogged, q)
		}
	}
}

func (ops *inflightOps) isOverdue(w *inflightOp) bool { return ops.uptime-w.admittedAt >= backlogAge }

// meetsBacklog reports whether a write would add to a backlog of its class.
func (ops *inflightOps) meetsBacklog(w *inflightOp) bool {
	return slices.ContainsFunc(ops.backlogged, func(q writeQueue) bool {
		return q.class == w.class() && slices.Contains(ops.backlogMap.Table[w.partition].InSync, q.node)
	})
}
