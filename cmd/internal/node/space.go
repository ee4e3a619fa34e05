package node

import (
	"context"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
)

// spaces asks all nodes what they have for replicas, for partition.Shortfall. It takes up to visit.InfoTime if
// a node hangs.
func (n *Node) spaces(ctx context.Context, ms *member.Member, m *partition.Map) map[partition.NodeID]partition.Space {
	reports, _ := askReports(ctx, ms, m)
	reports[ms.Record.Node] = n.report()
	return spacesOf(reports)
}

func spacesOf(reports map[partition.NodeID]*NodeReport) map[partition.NodeID]partition.Space {
	spaces := make(map[partition.NodeID]partition.Space)
	for id, r := range reports {
		space := partition.Space{Used: int64(r.Stored), Capacity: partition.Unlimited}
		if r.Disk != nil {
			space.Capacity = int64(r.Stored+r.Disk.Free) - 2*int64(r.Disk.Reserve)
		}
		spaces[id] = space
	}
	return spaces
}
