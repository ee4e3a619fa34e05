package node

import (
	"context"
	"fmt"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/health"
)

// makeRoom is what an operator can do about replicas that do not fit.
const makeRoom = "add a node, free space or delete keys first"

// LeaveStalled begins the reason why a node is not ready whose leave waits for space.
const LeaveStalled = "the leave cannot finish"

// stallPoll is how often a leaving node checks that its replicas still fit on the others.
const stallPoll = 5 * time.Second

// leaveShortfall returns how many bytes the other nodes lack to take over this node's replicas; 0 if they fit.
func (n *Node) leaveShortfall(ctx context.Context, ms *member.Member) int64 {
	m := ms.Raft.Map()
	if m == nil || ms.IsOver() || !m.HasPeer(ms.Record.Node) {
		return 0
	}
	return partition.Shortfall(m, n.spaces(ctx, ms, health.View{Map: m}), ms.Record.Node)
}

// checkLeaveFits refuses a leave that would take the space that clients need. A node that others are removing
// already has no choice.
func (n *Node) checkLeaveFits(ctx context.Context, ms *member.Member) error {
	if m := ms.Raft.Map(); m == nil || !member.IsStaying(m, ms.Record.Node) {
		return nil
	}
	if lacking := n.leaveShortfall(ctx, ms); lacking > 0 {
		return fmt.Errorf("%w: %s stays, because the other nodes lack about %s for its replicas; %s, or keep fewer replicas: see dht config",
			admin.ErrConflict, n.cfg.Name, inMiB(lacking), makeRoom)
	}
	return nil
}

// watchLeave reports it if a leave that has begun no longer fits, until ctx ends. Clients go on writing, and
// other nodes may fail.
func (n *Node) watchLeave(ctx context.Context, ms *member.Member) {
	defer n.stalledLeave.Store(nil)
	for clock.SleepWithJitter(ctx, stallPoll) == nil {
		lacking := n.lackOfLeave(ctx, ms)
		if lacking == "" {
			n.stalledLeave.Store(nil)
			continue
		}
		why := fmt.Sprintf("%s: the other nodes lack %s; add a node, free space, or take it back: dht leave --cancel %s",
			LeaveStalled, lacking, shell.Operand(n.cfg.Name))
		if n.stalledLeave.Swap(&why) == nil {
			n.log.Warn(why)
		}
	}
}

// lackOfLeave says what the other nodes lack to finish this node's leave; "" if nothing. The estimate may find
// room that the plan does not, because partitions differ in size.
func (n *Node) lackOfLeave(ctx context.Context, ms *member.Member) string {
	if bytes := n.leaveShortfall(ctx, ms); bytes > 0 {
		return "about " + inMiB(bytes)
	}
	m := ms.Raft.Map()
	if m == nil {
		return ""
	}
	waiting := member.CountRows(m, func(row *partition.Row) bool { return row.HasCopy(ms.Record.Node) && m.LacksRoom(row) })
	if waiting == 0 {
		return ""
	}
	return "room for " + english.Count(waiting, "replica", "replicas")
}

// whyLeaving returns why a node that is leaving is not ready.
func (n *Node) whyLeaving() error {
	if why := n.stalledLeave.Load(); why != nil {
		return fmt.Errorf("%w: %s", errLeaving, *why)
	}
	return errLeaving
}
