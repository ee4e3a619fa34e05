package member

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// AdmitRestores calls clearOriginStamps if clients restore values. But a client that may not write all keys must not
// bring back deleted keys of others. Its operations have Condition.IfAbsent. On a node that has left its
// cluster, its values become puts, which are new wherever the node joins.
func (mb *Member) AdmitRestores(requests []*partition.Request) error {
	hasLeft := mb.Record.Bootstrap != nil && mb.Record.Bootstrap.Left
	hasOldVersions := false
	for _, req := range requests {
		switch {
		case req.Op.Kind != partition.OpRestore:
		case hasLeft && req.Op.Condition.IfAbsent:
			req.Op.Kind, req.Op.Stamp = partition.OpPut, 0
		default:
			hasOldVersions = true
		}
	}
	if !hasOldVersions {
		return nil
	}
	return mb.clearOriginStamps()
}

// AdmitLost does the same as clearOriginStamps before this node joins its former cluster again, but only for data that
// the cluster no longer has. m is the cluster's map. There are three cases:
//
//   - The cluster went back to an earlier time. Then all is lost.
//   - A partition has begun again empty since this node left, or has lost the writes of this very node (dht
//     forget --lose-data). The node may have learnt that before it left, so its last map is no evidence.
//   - A partition waits for the peer that this node was there, because this node was recovered while it was
//     cut off. It can bring the data once the partition is served again, or given up. Where a partition waits
//     for others alone, they may have later deletes, so the import waits for the outcome: see importer.Fate.
func (mb *Member) AdmitLost(m *partition.Map) error {
	b := mb.Record.Bootstrap
	if b == nil || !b.Left {
		return nil
	}
	return mb.cfg.Host.Store.ClearOriginStamps(mb.Record.Generation, func(p partition.ID) bool {
		if m.Version < b.Version || int(p) >= len(m.Table) {
			return true
		}
		row := &m.Table[p]
		return row.ResetAt > b.Version || row.GivenUp == b.Node || countLive(health.View{Map: m}, row) == 0 && slices.Contains(row.InSync, b.Node)
	})
}
