package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/txn"
	"pipelinedht/partition/wire"
)

// The RPCs of transactions. They need partition.TxnLevel.

// Steps carries steps of one attempt to the primary of their partitions. Each has its own reply or error.
type Steps struct{ Steps []*txn.Step }

func (q *Steps) opcode() byte { return 't' }

// Lane implements Call.
func (q *Steps) Lane() (lane partition.Lane, longPoll bool) {
	return laneFor(q.size() + q.Steps[0].MaxBytes), false
}

func (q *Steps) size() (bytes int) {
	for _, s := range q.Steps {
		bytes += s.Size()
	}
	return bytes
}

func (q *Steps) request(c *wire.Coder) {
	count := c.Count(len(q.Steps), 1)
	if count == 0 || count > txn.MaxLines {
		c.Check(false)
		return
	}
	for i := range count {
		if c.Reading() {
			q.Steps = append(q.Steps, new(txn.Step))
		}
		q.Steps[i].Code(c)
	}
}

func (q *Steps) response(c *wire.Coder) {
	for _, s := range q.Steps {
		outer := c.Open()
		codeError(c, &s.Err, nil)
		if s.Err == nil {
			s.Reply.Code(c)
		}
		c.Close(outer)
	}
}

// Running asks a coordinator whether it is still at work on an attempt.
type Running struct {
	Attempt partition.OpID

	Running bool
}

func (q *Running) opcode() byte { return 'u' }

// Lane implements Call.
func (q *Running) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, false }

func (q *Running) request(c *wire.Coder) { txn.CodeID(c, &q.Attempt) }

func (q *Running) response(c *wire.Coder) { c.Flags(&q.Running) }

// OldestIntents asks a primary for the earliest deadline among the intents of each partition.
type OldestIntents struct {
	Partitions []partition.ID // ascending

	Deadlines []partition.Time // for each partition; 0 if the node does not serve it
}

func (q *OldestIntents) opcode() byte { return 'o' }

// Lane implements Call.
func (q *OldestIntents) Lane() (lane partition.Lane, longPoll bool) { return partition.Bulk, false }

func (q *OldestIntents) request(c *wire.Coder) { codePartitions(c, &q.Partitions) }

func (q *OldestIntents) response(c *wire.Coder) {
	wire.List(c, &q.Deadlines, 1)
	for i := range q.Deadlines {
		wire.Number(c, &q.Deadlines[i])
	}
	c.Check(len(q.Deadlines) == len(q.Partitions))
}
