package member

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// AdmitRestores calls admitOld if clients restore values. But a client that may not write all keys must not
// bring back deleted keys of others. Its operations have Condition.IfAbsent. On a node that has left its
// cluster, its values become puts, which are new wherever the node joins.
func (ms *Member) AdmitRestores(requests []*partition.Request) error {
	hasLeft := ms.Record.Bootstrap != nil && ms.Record.Bootstrap.Left
	isOld := false
	for _, q := range requests {
		switch {
		case q.Op.Kind != partition.OpRestore:
		case hasLeft && q.Op.Condition.IfAbsent:
			q.Op.Kind, q.Op.Stamp = partition.OpPut, 0
		default:
			isOld = true
		}
	}
	if !isOld {
		return nil
	}
	return ms.admitOld()
}

// AdmitLost does the same as admitOld before this node joins its former cluster again, but only for data that
// the cluster no longer has. m is the cluster's map. There are three cases:
//
//   - The cluster went back to an earlier time. Then all is lost.
//   - A partition has begun again empty since this node left, or has lost the writes of this very node (dht
//     forget --lose-data). The node may have learnt that before it left, so its last map is no evidence.
//   - A partition waits for the peer that this node was there, because this node was recovered while it was
//     cut off. It can bring the data once the partition is served again, or given up. Where a partition waits
//     for others alone, they may have later deletes, so the import waits for the outcome: see importer.Fate.
func (ms *Member) AdmitLost(m *partition.Map) error {
	b := ms.Record.Bootstrap
	if b == nil || !b.Left {
		return nil
	}
	return ms.cfg.Host.Store.ClearOriginStamps(ms.Record.Generation, func(p partition.ID) bool {
		if m.Version < b.Version || int(p) >= len(m.Table) {
			return true
		}
		row := &m.Table[p]
		return row.ResetAt > b.Version || row.GivenUp == b.Node || countLive(health.View{Map: m}, row) == 0 && slices.Contains(row.InSync, b.Node)
	})
}
