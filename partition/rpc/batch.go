package rpc

import (
	"sync/atomic"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

const (
	// MaxBatchedValue is the size in bytes of the largest value that a batch carries.
	MaxBatchedValue = 64 << 10
	// maxBatchReadBytes limits the total size of the values that one node returns for a batch.
	maxBatchReadBytes = 512 << 10
	// MaxBatchRequests limits the number of operations in one Batch.
	MaxBatchRequests = 1024
)

// Batch carries many reads and writes to one node. It is not atomic: each operation has its own outcome.
type Batch struct{ Requests []*partition.Request }

func (q *Batch) opcode() byte { return 'b' }

// Lane implements Call.
func (q *Batch) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, false }

// request encodes or decodes each operation in the format of a single Read or Write.
func (q *Batch) request(c *wire.Coder) {
	count := c.Count(len(q.Requests), 1)
	if count > MaxBatchRequests {
		c.Check(false)
		return
	}

	if c.Reading() {
		requests := make([]partition.Request, count)
		q.Requests = make([]*partition.Request, count)
		for i := range requests {
			q.Requests[i] = &requests[i]
		}
	}

	for _, r := range q.Requests {
		outer := c.Open()
		opcode := (*Write)(nil).opcode()
		if r.Read {
			opcode = (*Read)(nil).opcode()
		}
		wire.Byte(c, &opcode)
		if c.Reading() {
			r.Read = opcode == (*Read)(nil).opcode()
		}

		if r.Read {
			maxBytes := MaxBatchedValue
			codeRead(c, &r.Op.Key, &maxBytes)
		} else {
			codeOp(c, &r.Op)
		}
		c.Close(outer)
	}
}

func (q *Batch) response(c *wire.Coder) {
	if c.Count(len(q.Requests), 1) != len(q.Requests) {
		c.Check(false)
		return
	}

	for _, r := range q.Requests {
		outer := c.Open()
		codeError(c, &r.Err, &r.Outcome.Commit)
		switch {
		case r.Err != nil:
		case r.Read:
			codeResult(c, &r.Result)
		default:
			codeOutcome(c, r.Op.Kind, &r.Outcome)
		}
		c.Close(outer)
	}
}

// ValueBudget limits the total size of the values that one node reads for a batch. It is safe for concurrent use.
type ValueBudget struct{ used atomic.Int64 } // bytes

// Fit charges the value to the budget, or leaves it out if it is too large or the budget is spent.
func (s *ValueBudget) Fit(res *partition.Result) {
	size := int64(len(res.Record.Value))
	if size <= MaxBatchedValue {
		if s.used.Add(size) <= maxBatchReadBytes {
			return
		}
		s.used.Add(-size)
	}
	res.LeaveOut(0)
}

// Keep charges the value to the budget as Fit does, and then copies it, so that the result does not pin the store's
// memory until the rest of the batch is done.
func (s *ValueBudget) Keep(res *partition.Result) {
	s.Fit(res)
	res.Detach(nil)
}
