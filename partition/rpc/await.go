package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Await is a long poll that returns once a key is in a given state. The response carries only the client's place
// in the queue of waiters.
type Await struct{ *partition.Wait }

func (q *Await) opcode() byte { return 'a' }

// Lane implements Call.
func (q *Await) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, true }

func (q *Await) request(c *wire.Coder) {
	if c.Reading() {
		q.Wait = new(partition.Wait)
	}
	c.Flags(&q.Absent, &q.Writes)
	wire.Number(c, &q.Place)
	codeTimestamps(c, &q.Not)
	c.Rest(&q.Key)
}

func (q *Await) response(c *wire.Coder) { wire.Number(c, &q.Place) }
