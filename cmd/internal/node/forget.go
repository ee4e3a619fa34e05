package node

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/health"
)

// Forget removes a peer that is gone for good, for httpapi.Cluster. It is never refused for lack of space: the
// replicas are lost either way, and their repair waits for room.
func (n *Node) Forget(ctx context.Context, name string, loseData bool) (admin.ForgetReport, error) {
	ms, err := n.enter(ctx, nil)
	if err != nil {
		return admin.ForgetReport{}, err
	}
	n.gate.leave() // this node may join or leave meanwhile
	deciding, cancel := n.whileDeciding(ctx)
	defer cancel()
	report, err := ms.Forget(deciding, name, loseData)
	if err == nil {
		m := ms.Raft.Map()
		report.Shortfall = partition.Shortfall(m, n.spaces(ctx, ms, health.View{Map: m}))
	}
	return report, err
}
