package node

import (
	"context"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
)

// joinTarget is the node that a running join is headed for.
//
// If others joined a node that is about to join elsewhere, it would leave them again a moment later. So a
// standalone node with a target refuses joiners, and they wait. But the nodes of a new cluster often start at the
// same moment, each with --join, and could deadlock in a cycle:
//
//	a joins b, b joins c, c joins a
//
// The node with the lowest cluster ID wins the cycle: it stays, and admits the next one. Example: a wins. c joins a.
// Then b joins c, which is in a's cluster by now. Finally a finds b in its own cluster, so its join is done.
type joinTarget struct {
	address string // "" until a contact has responded
	// since is when the join started. If no contact has responded, joiners are rejected only until joinrpc.InfoTimeout
	// has passed.
	since     time.Time
	winsCycle bool // this node stays, and admits joiners
}

// maxCycleLength bounds the search for a cycle of nodes that are joining each other. In a longer cycle, the joins wait
// until one of them times out.
const maxCycleLength = 64

// refusesJoiners reports whether this node is standalone and about to join others.
func (d *discovery) refusesJoiners(mbr *member.Member) bool {
	t := d.target.Load()
	switch {
	case !mbr.IsStandalone(), t != nil && t.winsCycle:
		return false
	case d.life().isDiscovering(mbr):
		return true
	}
	return t != nil && (t.address != "" || time.Since(t.since) < joinrpc.InfoTimeout)
}

// winsCycle reports whether this node is in a cycle of nodes that are joining each other, and has the lowest cluster ID
// in it. It follows the chain of join targets, starting at info.
func winsCycle(ctx context.Context, mbr *member.Member, info *joinrpc.Info) bool {
	for range maxCycleLength {
		if info.Joining == "" || info.Cluster < mbr.Record.Cluster {
			return false
		}

		rpcCtx, cancel := context.WithTimeout(ctx, joinrpc.InfoTimeout)
		next, err := mbr.JoinRPC.Info(rpcCtx, info.Joining, joinrpc.Request{})
		cancel()
		if err != nil {
			return false
		}

		switch next.Cluster {
		case mbr.Record.Cluster:
			return true
		case info.Cluster:
			return false // the chain ends at a node whose target is in the same cluster
		}
		info = next
	}
	return false
}
