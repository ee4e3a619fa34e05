package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// ProgressLevel is the level from which on polls may have an ID, and there is Quiet.
const ProgressLevel partition.Level = 2

// Quiet asks a node which of the polls that wait there have nothing to tell. It takes one message for all
// feeds of the asking node. Without it each feed would have to poll each primary again and again, only to
// learn that its checkpoint may move forward.
type Quiet struct {
	Version partition.Version // the primary answers by this map or a newer one
	Polls   []uint64          // IDs; in the answer, those of the polls without news

	// Closed, in the answer, is a stamp as in Poll, for the partitions of these polls.
	Closed partition.Stamp
}

func (q *Quiet) opcode() byte { return 'q' }

// Lane implements Call.
func (q *Quiet) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, false }

func (q *Quiet) request(c *wire.Coder) {
	wire.Number(c, &q.Version)
	q.codePolls(c)
}

func (q *Quiet) response(c *wire.Coder) {
	wire.Number(c, &q.Closed)
	q.codePolls(c)
}

func (q *Quiet) codePolls(c *wire.Coder) {
	wire.List(c, &q.Polls, 1)
	for i := range q.Polls {
		wire.Number(c, &q.Polls[i])
	}
}
