package host

import (
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/rpc"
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

// writeQueue names the writes that wait for one node, which may be this one. Large values count apart, because on a thin
// link one of them takes seconds, and small writes overtake it.
type writeQueue struct {
	node    partition.NodeID
	isLarge bool
}

func isLargeWrite(bytes int64) bool { return bytes > rpc.MaxBatchedValue }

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
		q := writeQueue{w.Replica, isLargeWrite(w.op.bytes)}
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

// meetsBacklog reports whether a write of that size would have to wait behind a backlog.
func (ops *inflightOps) meetsBacklog(p partition.ID, bytes int64) bool {
	return slices.ContainsFunc(ops.backlogged, func(q writeQueue) bool {
		return q.isLarge == isLargeWrite(bytes) && slices.Contains(ops.backlogMap.Table[p].InSync, q.node)
	})
}
