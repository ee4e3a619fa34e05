package node

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/health"
)

// Forget removes a peer that is gone for good. It is never refused for lack of space: the replicas are lost either
// way, and their repair waits for space.
func (n *Node) Forget(ctx context.Context, name string, loseData bool) (admin.ForgetReport, error) {
	mbr, err := n.table.enter(ctx, nil)
	if err != nil {
		return admin.ForgetReport{}, err
	}
	n.gate.leave() // this node may join or leave meanwhile

	quorumCtx, cancel := n.changes.whileQuorum(ctx)
	defer cancel()
	report, err := mbr.Forget(quorumCtx, name, loseData)
	if err == nil {
		m := mbr.Raft.Map()
		report.Shortfall = partition.Shortfall(m, n.fetchSpaces(ctx, mbr, health.View{Map: m}))
	}
	return report, err
}
