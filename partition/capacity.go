package partition

import (
	"math"
	"slices"
)

// LimitOf returns how many replicas placement may assign to a peer. For a peer without a limit, this is the number of
// partitions.
func (m *Map) LimitOf(p Peer) int {
	if p.Limited {
		return min(p.Limit, len(m.Rows))
	}
	return len(m.Rows)
}

// LacksRoom reports whether a partition's target (its planned replicas) is smaller than the replication factor because
// no node has space for more.
func (m *Map) LacksRoom(row *Row) bool {
	return len(row.Target) < m.Settings.Replicas && slices.ContainsFunc(m.Peers, func(p Peer) bool {
		return p.Limited && (p.State == Active || p.State == Down) && !slices.Contains(row.Target, p.ID)
	})
}

// IsExpendable reports whether node holds a stale replica of the partition that it may discard when its disk is full.
// This requires two in-sync replicas that are up, so that no single failure makes the stale replica the best one left.
// For the same reason, the in-sync replicas must not all be in one zone other than node's.
func (m *Map) IsExpendable(row *Row, node NodeID) bool {
	if !slices.Contains(row.Former, node) {
		return false
	}
	up := slices.DeleteFunc(slices.Clone(row.InSync), m.IsDown)
	zones := m.zones()
	return len(up) >= 2 && len(zonesOf(up, zones)) >= min(2, len(zonesOf(append(up, node), zones)))
}

// Space is a node's disk space for replicas, in bytes.
type Space struct {
	// Used is the space that the node's in-sync replicas occupy.
	Used int64 `json:"used"`
	// Capacity is the space available for all the node's replicas, excluding the reserve for client writes. It is
	// Unlimited if the node knows no bound.
	Capacity int64 `json:"capacity"`
}

// Unlimited is the Space.Capacity of a node without a bound.
const Unlimited = math.MaxInt64

// Shortfall estimates how many more bytes the cluster would need to fully replicate every partition without the given
// nodes. It returns 0 if everything fits. To evaluate another replication factor, pass a copy of the map with that
// setting.
//
// The estimate assumes that all partitions have the mean size. A node that is missing from spaces gets no new replicas
// if it is down. If it is up, it is assumed to have enough space, so that a missing report causes no rejection.
// Replicas that cannot be placed because too few nodes are up do not count, since more space would not help.
func Shortfall(m *Map, spaces map[NodeID]Space, without ...NodeID) int64 {
	held := make(map[NodeID]int64)
	for i := range m.Rows {
		for _, id := range m.Rows[i].InSync {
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
	partitions := int64(len(m.Rows))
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
		case m.IsDown(id):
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

// targetsOf counts the partitions whose planned replicas (Row.Target) include the node.
func targetsOf(m *Map, id NodeID) (count int64) {
	for i := range m.Rows {
		if slices.Contains(m.Rows[i].Target, id) {
			count++
		}
	}
	return count
}
