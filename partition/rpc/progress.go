package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// Progress asks a node which of the given open polls have seen no change, and up to which timestamp. Only releases with
// feature levels 2 to 9 send it. They keep one poll per prefix, and use this message to advance the checkpoints of all
// idle polls at once.
type Progress struct {
	Version partition.Version // the primary waits until it has at least this ring version
	Polls   []uint64          // poll IDs; the response keeps those that have seen no change

	// Closed is set in the response. Every later change in the partitions of these polls has a higher timestamp, except
	// for imports.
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
