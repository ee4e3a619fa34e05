package member

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Origin timestamps
//
// A replica that a node has kept from a former cluster has an origin timestamp: its records up to that version came
// from there. When the node rejoins that cluster, the merge skips them as known.
//
// Merges of joining nodes and restores of backups write records with old versions. These would be skipped too, and
// lost. So the origin timestamps are cleared first. The price is that the former cluster then gets everything that this
// node has, including keys that were deleted there meanwhile.

// PrepareRestores clears the origin timestamps if the requests restore values.
//
// A client without permission for all keys must not resurrect the deleted keys of others in this way. Its operations
// have Condition.IfAbsent. On a node that has left a cluster, they become puts, which are new wherever the node joins.
func (mb *Member) PrepareRestores(requests []*partition.Request) error {
	hasLeft := mb.Record.Bootstrap != nil && mb.Record.Bootstrap.Left
	hasOldVersions := false
	for _, req := range requests {
		switch {
		case req.Op.Kind != partition.OpRestore:
		case hasLeft && req.Op.Condition.IfAbsent:
			req.Op.Kind = partition.OpPut
			req.Op.Stamp = 0
		default:
			hasOldVersions = true
		}
	}

	if !hasOldVersions {
		return nil
	}
	return mb.clearOriginStamps()
}

// PrepareRejoin is called before this node rejoins its former cluster, whose map is m. It clears the origin timestamps
// of the partitions whose data that cluster may have lost:
//
//   - The cluster was rolled back to an earlier ring version. That affects all partitions.
//   - The partition has restarted empty since this node left, or has given up this very node's writes (dht forget
//     --lose-data). The node may have learnt of the latter before it left, so its last ring version proves nothing.
//   - The partition is unserved and waits for this node's former ID, because this node was recovered while it was cut
//     off. It can merge the data once the partition is served again, or given up. If a partition waits only for other
//     nodes, they may have later deletes, so the merge waits for the outcome: see merger.Fate.
func (mb *Member) PrepareRejoin(m *partition.Map) error {
	b := mb.Record.Bootstrap
	if b == nil || !b.Left {
		return nil
	}

	return mb.cfg.Host.Store.ClearOriginStamps(mb.Record.Generation, func(p partition.ID) bool {
		if m.Version < b.Version || int(p) >= len(m.Table) {
			return true
		}

		row := &m.Table[p]
		if row.ResetAt > b.Version || row.GivenUp == b.Node {
			return true
		}
		return countLive(health.View{Map: m}, row) == 0 && slices.Contains(row.InSync, b.Node)
	})
}
