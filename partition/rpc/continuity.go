package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// ContinuityLevel adds Continuity.
const ContinuityLevel partition.Level = 15

// Continuity asks a node since when the cluster has been running without a moment at which all nodes were stopped.
type Continuity struct {
	Since partition.Timestamp // in the response; 0 if the node does not know
}

func (q *Continuity) opcode() byte { return 'W' }

// Lane implements Call.
func (q *Continuity) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, false }

func (q *Continuity) request(*wire.Coder) {}

func (q *Continuity) response(c *wire.Coder) { wire.Number(c, &q.Since) }
