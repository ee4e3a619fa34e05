package partition

import (
	"math"
	"slices"
)

// LimitOf returns how many replicas the plan may give a peer. Without a limit that is one of each partition.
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

// IsExpendable reports whether a node has only a stale replica of a row, which a full node may discard. That takes
// two in-sync replicas that are up, so no single failure makes the stale one the best that is left. For the same
// reason they must not all be in one other zone.
func (m *Map) IsExpendable(row *Row, node NodeID) bool {
	if !slices.Contains(row.Former, node) {
		return false
	}
	up, zones := slices.DeleteFunc(slices.Clone(row.InSync), m.IsSilent), m.zones()
	return len(up) >= 2 && len(zonesOf(up, zones)) >= min(2, len(zonesOf(append(up, node), zones)))
}

// Space is what a node has for replicas, in bytes.
type Space struct {
	// Used is what its in-sync replicas take.
	Used int64 `json:"used"`
	// Capacity is what all its replicas may take before they reach into the space that is kept for clients.
	// Unlimited if the node knows no bound.
	Capacity int64 `json:"capacity"`
}

// Unlimited is the Space.Capacity of a node without a bound.
const Unlimited = math.MaxInt64

// Shortfall returns how many bytes the cluster would lack to give every partition its replicas without these
// nodes; 0 if they would fit. To ask about another replication factor, pass a copy of the map that has it.
//
// It is an estimate that takes all partitions to be of the mean size. A node that is down takes no further
// replicas. Any other node that is not in spaces is taken to have room, so that missing reports refuse nothing.
func Shortfall(m *Map, spaces map[NodeID]Space, without ...NodeID) int64 {
	held := make(map[NodeID]int64)
	for i := range m.Table {
		for _, id := range m.Table[i].InSync {
			held[id]++
		}
	}
	var used, replicas int64
	for id, s := range spaces {
		used, replicas = used+s.Used, replicas+held[id]
	}
	if used == 0 || replicas == 0 {
		return 0
	}
	size, partitions := (used+replicas-1)/replicas, int64(len(m.Table))
	nodes, slots := 0, int64(0)
	for _, id := range eligible(m.Peers) {
		if slices.Contains(without, id) {
			continue
		}
		nodes++
		switch s, known := spaces[id]; {
		case known:
			slots += min(partitions, max(held[id], s.Capacity/size))
		case m.IsSilent(id):
			slots += targetsOf(m, id)
		default:
			slots += partitions
		}
	}
	return size * max(0, partitions*int64(min(m.Settings.Replicas, nodes))-slots)
}

// targetsOf counts the targets that have the node.
func targetsOf(m *Map, id NodeID) (count int64) {
	for i := range m.Table {
		if slices.Contains(m.Table[i].Target, id) {
			count++
		}
	}
	return count
}
