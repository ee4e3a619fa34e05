package member

import (
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Origin timestamps
//
// A replica that a node has kept from a former cluster has an origin timestamp. Its records up to that timestamp came
// from the former cluster, so the merge skips them if the node rejoins.
//
// A joining node's merge and a backup restore both write records with old timestamps, which a rejoin would wrongly skip
// and lose. The origin timestamps are therefore cleared before such writes. The cost is that a rejoin then merges all
// of this node's records, including keys that the former cluster has since deleted.

// PrepareRestores keeps restored values from being lost if this node later rejoins its former cluster. A rejoin skips
// the records up to each replica's origin timestamp, and restored values have old timestamps, so PrepareRestores clears
// the origin timestamps.
//
// Clearing can resurrect any deleted key at a rejoin, so a client without permission for all keys must not cause it.
// That client's restores have Condition.IfAbsent. On a node that has left a cluster, they become ordinary puts with new
// timestamps.
func (mb *Member) PrepareRestores(requests []*partition.Request) error {
	hasLeft := mb.Record.Bootstrap != nil && mb.Record.Bootstrap.Left
	hasOldVersions := false
	for _, req := range requests {
		switch {
		case req.Op.Kind != partition.OpRestore:
		case hasLeft && req.Op.Condition.IfAbsent:
			req.Op.Kind = partition.OpPut
			req.Op.Timestamp = 0
		default:
			hasOldVersions = true
		}
	}

	if !hasOldVersions {
		return nil
	}
	return mb.clearOriginTimestamps()
}

// PrepareRejoin is called before this node rejoins its former cluster, whose map is m. It clears the origin timestamps
// of partitions whose data the cluster may have lost, so that the merge sends all their records. The cases are:
//
//   - The cluster was rolled back to an earlier ring version. This affects all partitions.
//   - The partition has restarted empty since this node last wrote to its replica.
//   - The partition has given up this node's writes (dht forget --lose-data). This may predate the node's last ring
//     version, so the check uses the node's former ID.
//   - The partition is unserved and waits for this node's former ID, because this node was recovered while cut off. The
//     merge proceeds once the partition is served again or given up.
//
// If a partition waits only for other nodes, those may have later deletes, so the merge waits for the outcome (see
// merger.Fate).
func (mb *Member) PrepareRejoin(m *partition.Map) error {
	b := mb.Record.Bootstrap
	if b == nil || !b.Left {
		return nil
	}

	return mb.cfg.Host.Store.ClearOriginTimestamps(mb.Record.Generation, func(p partition.ID) bool {
		if m.Version < b.Version || int(p) >= len(m.Rows) {
			return true
		}

		row := &m.Rows[p]
		if row.ResetAt > b.Version || slices.Contains(b.Reset, p) || row.GivenUp == b.Node {
			return true
		}
		return countLive(health.View{Map: m}, row) == 0 && slices.Contains(row.InSync, b.Node)
	})
}

// runOnce is sync.OnceValue for a function that uses the disk. Concurrent callers wait on a channel, because a goroutine
// blocked in sync.Once would keep simulated time from advancing in tests.
func runOnce(f func() error) func() error {
	once, turn := sync.OnceValue(f), make(chan struct{}, 1)
	return func() error {
		turn <- struct{}{}
		defer func() { <-turn }()
		return once()
	}
}
