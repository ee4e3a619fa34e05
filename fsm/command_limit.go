package fsm

import (
	"slices"

	"pipelinedht/partition"
)

// LimitReplicas says how many replicas its proposer has room for, and plans with that. A limit of one replica of
// each partition, or more, is none.
type LimitReplicas struct {
	Limit int `json:"Limit"`
	// Discard gives up stale replicas above the limit. A full node is sent nothing, so it would keep all its
	// replicas stale for ever. With fewer, it has the space to bring the others back in sync.
	Discard bool `json:"Discard,omitempty"`
}

func (c *LimitReplicas) apply(e *edit) Refusal {
	if c.Limit < 0 {
		return ErrInvalid
	}
	if prev, _ := e.Map.Peer(e.header.Proposer); e.Map.LimitOf(prev) != min(c.Limit, len(e.Map.Table)) {
		p := e.peer(prev.ID)
		p.Limit, p.Limited, e.replan = 0, c.Limit < len(e.Map.Table), true
		if p.Limited {
			p.Limit = c.Limit
		}
	}
	if c.Discard {
		e.discard(e.header.Proposer, c.Limit)
	}
	return 0
}

// discard takes a node out of the former replicas of partitions, until it has no more replicas than limit.
func (e *edit) discard(node partition.NodeID, limit int) {
	excess := -limit
	for i := range e.Map.Table {
		if e.Map.Table[i].HasData(node) {
			excess++
		}
	}
	for i := 0; i < len(e.Map.Table) && excess > 0; i++ {
		if e.Map.IsExpendable(&e.Map.Table[i], node) {
			row := e.row(partition.ID(i))
			e.setFormer(row, slices.DeleteFunc(slices.Clone(row.Former), func(id partition.NodeID) bool { return id == node }))
			excess, e.replan = excess-1, true
		}
	}
}
