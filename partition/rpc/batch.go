package rpc

import (
	"sync/atomic"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

const (
	// MaxBatchedValue is the size in bytes of the largest value that travels together with others.
	MaxBatchedValue = 64 << 10
	// maxBatchReadBytes is how many bytes of values are read together, from one node.
	maxBatchReadBytes = 512 << 10
	// MaxBatchRequests is how many operations travel together.
	MaxBatchRequests = 1024
)

// Batch asks for many reads and writes. Each has its own outcome.
type Batch struct{ Requests []*partition.Request }

func (q *Batch) opcode() byte { return 'b' }

// Lane implements Call.
func (q *Batch) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, false }

// request codes each request in the same way as a single Read or Write.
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

// Space limits the values that are read together for one batch at one node.
type Space struct{ used atomic.Int64 } // bytes

// Fit leaves a value out that is too large, or for which there is no space any more.
func (s *Space) Fit(res *partition.Result) {
	size := int64(len(res.Record.Value))
	if size <= MaxBatchedValue {
		if s.used.Add(size) <= maxBatchReadBytes {
			return
		}
		s.used.Add(-size)
	}
	res.LeaveOut(0)
}

// Keep is Fit for a value that must wait for the other answers of the batch.
func (s *Space) Keep(res *partition.Result) {
	s.Fit(res)
	res.Detach(nil)
}
