package node

import (
	"context"
	"fmt"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/health"
)

// noSpaceRemedy is what an operator can do about replicas that do not fit.
const noSpaceRemedy = "add a node, free space or delete keys first"

// leaveShortfall returns how many bytes the other nodes lack to take over this node's replicas; 0 if they fit.
func (n *Node) leaveShortfall(ctx context.Context, mbr *member.Member) int64 {
	m := mbr.Raft.Map()
	if m == nil || mbr.HasEnded() || !m.HasPeer(mbr.Record.Node) {
		return 0
	}
	return partition.Shortfall(m, n.fetchSpaces(ctx, mbr, health.View{Map: m}), mbr.Record.Node)
}

// checkLeaveFits refuses a leave that would take the space that clients need. A node that others are removing
// already has no choice.
func (n *Node) checkLeaveFits(ctx context.Context, mbr *member.Member) error {
	if m := mbr.Raft.Map(); m == nil || !member.IsStaying(m, mbr.Record.Node) {
		return nil
	}
	if lacking := n.leaveShortfall(ctx, mbr); lacking > 0 {
		return fmt.Errorf("%w: %s stays, because the other nodes lack about %s for its replicas; %s, or keep fewer replicas: see dht config",
			admin.ErrConflict, n.cfg.Name, english.MiB(lacking), noSpaceRemedy)
	}
	return nil
}

// describeLeaveShortfall says what the other nodes lack to finish this node's leave, or "". It also checks the map:
// partitions differ in size, so placement may find no space where the estimate does.
func (n *Node) describeLeaveShortfall(ctx context.Context, mbr *member.Member) string {
	if bytes := n.leaveShortfall(ctx, mbr); bytes > 0 {
		return "about " + english.MiB(bytes)
	}

	m := mbr.Raft.Map()
	if m == nil {
		return ""
	}
	waiting := member.CountRows(m, func(row *partition.Row) bool { return row.HasCopy(mbr.Record.Node) && m.LacksRoom(row) })
	if waiting == 0 {
		return ""
	}
	return "room for " + english.Count(waiting, "replica", "replicas")
}
