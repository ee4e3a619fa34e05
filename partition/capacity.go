package partition

import (
	"math"
	"slices"
)

// LimitOf returns how many replicas placement may give a peer. Without a limit that is one of each partition.
func (m *Map) LimitOf(p Peer) int {
	if p.Limited {
		return min(p.Limit, len(m.Table))
	}
	return len(m.Table)
}

// LacksRoom reports whether a row's target is short of replicas because no node has room for them.
func (m *Map) LacksRoom(row *Row) bool {
	return len(row.Target) < m.Settings.Replicas && slices.ContainsFunc(m.Peers, func(p Peer) bool {
		return p.Limited && (p.State == Active || p.State == Down) && !slices.Contains(row.Target, p.ID)
	})
}

// IsExpendable reports whether a node holds a stale replica of the row that it may discard when its disk is full.
// That takes two in-sync replicas that are up, so that no single failure leaves the stale one as the best. For the
// same reason they must not all be in one other zone.
func (m *Map) IsExpendable(row *Row, node NodeID) bool {
	if !slices.Contains(row.Former, node) {
		return false
	}
	up := slices.DeleteFunc(slices.Clone(row.InSync), m.IsSilent)
	zones := m.zones()
	return len(up) >= 2 && len(zonesOf(up, zones)) >= min(2, len(zonesOf(append(up, node), zones)))
}

// Space is a node's disk space for replicas, in bytes.
type Space struct {
	// Used is what its in-sync replicas take.
	Used int64 `json:"used"`
	// Capacity is what all its replicas may take, excluding the space reserved for clients' writes. It is Unlimited
	// if the node knows no bound.
	Capacity int64 `json:"capacity"`
}

// Unlimited is the Space.Capacity of a node without a bound.
const Unlimited = math.MaxInt64

// Shortfall returns how many bytes the cluster would lack to replicate every partition fully without the given
// nodes; 0 if all would fit. To evaluate another replication factor, pass a copy of the map that has it.
//
// The estimate assumes that all partitions have the mean size. Of the nodes that are not in spaces, those that are
// down take no further replicas. The others are assumed to have room, so that a missing report refuses nothing.
// Replicas for which too few nodes are up do not count, because no amount of space would help them.
func Shortfall(m *Map, spaces map[NodeID]Space, without ...NodeID) int64 {
	held := make(map[NodeID]int64)
	for i := range m.Table {
		for _, id := range m.Table[i].InSync {
			held[id]++
		}
	}
	var used, replicas int64
	for id, s := range spaces {
		used += s.Used
		replicas += held[id]
	}
	if used == 0 || replicas == 0 {
		return 0
	}

	size := (used + replicas - 1) / replicas
	partitions := int64(len(m.Table))
	var slots, slotsWithoutBounds int64 // how many replicas the nodes can take
	for _, id := range eligible(m.Peers) {
		if slices.Contains(without, id) {
			continue
		}

		s, known := spaces[id]
		switch {
		case known:
			slots += min(partitions, max(held[id], s.Capacity/size))
			slotsWithoutBounds += partitions
		case m.IsSilent(id):
			targets := targetsOf(m, id)
			slots += targets
			slotsWithoutBounds += targets
		default:
			slots += partitions
			slotsWithoutBounds += partitions
		}
	}

	wanted := min(partitions*int64(m.Settings.Replicas), slotsWithoutBounds)
	return size * max(0, wanted-slots)
}

// targetsOf counts the targets that contain the node.
func targetsOf(m *Map, id NodeID) (count int64) {
	for i := range m.Table {
		if slices.Contains(m.Table[i].Target, id) {
			count++
		}
	}
	return count
}
