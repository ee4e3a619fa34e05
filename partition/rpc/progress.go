package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Progress finds out which of the polls with an ID that are open at a node have seen no change, and up to which
// timestamp. Only releases of the levels 2 to 9 send it. They poll for each prefix, and advance the checkpoints of all
// idle polls by this one message.
type Progress struct {
	Version partition.Version // the primary waits until it has at least this ring version
	Polls   []uint64          // poll IDs; the response keeps those that have seen no change

	// Closed, in the response, is as Poll.Closed, for the partitions of these polls.
	Closed partition.Stamp
}

func (q *Progress) opcode() byte { return 'q' }

// Lane implements Call.
func (q *Progress) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, false }

func (q *Progress) request(c *wire.Coder) {
	wire.Number(c, &q.Version)
	q.codePolls(c)
}

func (q *Progress) response(c *wire.Coder) {
	wire.Number(c, &q.Closed)
	q.codePolls(c)
}

func (q *Progress) codePolls(c *wire.Coder) {
	wire.List(c, &q.Polls, 1)
	for i := range q.Polls {
		wire.Number(c, &q.Polls[i])
	}
}
