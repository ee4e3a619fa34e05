package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// CountLevel is the feature level from which on nodes answer Count.
const CountLevel partition.Level = 4

// Count asks a primary to count the keys of some partitions, one partition after the other. The primary stops
// after a certain amount of work, or at a partition that it cannot read. The caller asks again for the rest.
type Count struct {
	Partitions []partition.ID // ascending
	Prefix     []byte
	After      []byte // only keys above it count
	// Resume is the last key that was counted in the first unfinished partition; empty: none was. The answer
	// replaces it.
	Resume []byte

	// In the answer:
	Keys     int
	Finished int // how many of Partitions are counted to their end
}

func (q *Count) opcode() byte { return 'c' }

// Lane implements Call.
func (q *Count) Lane() (lane partition.Lane, longPoll bool) {
	return laneFor(len(q.Prefix) + len(q.After) + len(q.Resume)), false
}

func (q *Count) request(c *wire.Coder) {
	codePartitions(c, &q.Partitions)
	c.Bytes(&q.Prefix)
	c.Bytes(&q.After)
	c.Rest(&q.Resume)
	c.Check(len(q.Partitions) > 0)
}

func (q *Count) response(c *wire.Coder) {
	wire.Number(c, &q.Keys)
	wire.Number(c, &q.Finished)
	c.Rest(&q.Resume)
	c.Check(q.Finished <= len(q.Partitions))
}
