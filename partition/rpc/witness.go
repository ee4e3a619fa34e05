package rpc

import (
	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// WitnessLevel adds Witness.
const WitnessLevel partition.Level = 15

// Witness asks a node since when the cluster has been running without a moment at which all nodes were stopped.
type Witness struct {
	Since partition.Timestamp // in the response; 0 if the node does not know
}

func (q *Witness) opcode() byte { return 'W' }

// Lane implements Call.
func (q *Witness) Lane() (lane partition.Lane, longPoll bool) { return partition.Small, false }

func (q *Witness) request(*wire.Coder) {}

func (q *Witness) response(c *wire.Coder) { wire.Number(c, &q.Since) }
