package node

import (
	"context"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/health"
)

// Forget removes a peer that is permanently gone. Lack of free space does not prevent it, because the peer's replicas
// are lost either way. They are rebuilt once there is space.
func (n *Node) Forget(ctx context.Context, name string, loseData bool) (admin.ForgetReport, error) {
	mbr, err := n.table.enter(ctx, nil)
	if err != nil {
		return admin.ForgetReport{}, err
	}
	n.gate.leave() // do not block a join or leave of this node

	quorumCtx, cancel := n.changes.whileQuorum(ctx)
	defer cancel()
	report, err := mbr.Forget(quorumCtx, name, loseData)
	if err == nil {
		m := mbr.Raft.Map()
		report.Shortfall = partition.Shortfall(m, n.fetchSpaces(ctx, mbr, health.View{Map: m}))
	}
	return report, err
}
