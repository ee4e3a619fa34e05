package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Await waits until a key is in some state. The answer has only the place in the queue of those who wait.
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
	codeStamps(c, &q.Not)
	c.Rest(&q.Key)
}

func (q *Await) response(c *wire.Coder) { wire.Number(c, &q.Place) }
