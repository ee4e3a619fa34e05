package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// LimitReplicas sets how many replicas its proposer has space for, and replans. A limit of at least the number of
// partitions means no limit.
type LimitReplicas struct {
	Limit int `json:"Limit"`
	// Discard drops stale replicas in excess of the limit. A full node receives no transfers, so its replicas would
	// stay stale forever. Dropping some frees the space to bring the others back in sync.
	Discard bool `json:"Discard,omitempty"`
}

func (c *LimitReplicas) apply(e *edit) Refusal {
	if c.Limit < 0 {
		return ErrInvalid
	}

	if prev, _ := e.Map.Peer(e.header.Proposer); e.Map.LimitOf(prev) != min(c.Limit, len(e.Map.Rows)) {
		p := e.peer(prev.ID)
		p.Limit = 0
		p.Limited = c.Limit < len(e.Map.Rows)
		e.replan = true
		if p.Limited {
			p.Limit = c.Limit
		}
	}

	if c.Discard {
		e.discard(e.header.Proposer, c.Limit)
	}
	return 0
}

// discard drops a node's expendable replicas, by removing the node from Row.Former, until it has at most limit
// replicas.
func (e *edit) discard(node partition.NodeID, limit int) {
	excess := -limit
	for i := range e.Map.Rows {
		if e.Map.Rows[i].HasData(node) {
			excess++
		}
	}

	for i := 0; i < len(e.Map.Rows) && excess > 0; i++ {
		if e.Map.IsExpendable(&e.Map.Rows[i], node) {
			row := e.row(partition.ID(i))
			e.setFormer(row, slices.DeleteFunc(slices.Clone(row.Former), func(id partition.NodeID) bool { return id == node }))
			excess--
			e.replan = true
		}
	}
}
