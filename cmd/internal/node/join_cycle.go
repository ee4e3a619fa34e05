package node

import (
	"context"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
)

// joinTarget is the node to which a node goes that is about to join others.
//
// If others joined such a node, it would leave them again a moment later. So a node that stands alone and has
// a target lets no others in, and those that want to join it wait. But often all nodes of a new cluster start
// at the same moment, each with --join. Then they may wait in a ring:
//
//	a joins b, b joins c, c joins a
//
// The joins may form a ring. Then the node whose cluster has the lowest id stays, and lets the next one in.
// Example: a is the lowest. c joins a. Then b joins c, which is in a's cluster now. At last, a finds that b
// is in its own cluster. So a is a member already, and its join is done.
type joinTarget struct {
	address   string    // "" if no contact has answered yet
	since     time.Time // without an address: when the join began; no node is let in for joinrpc.InfoTimeout
	winsCycle bool      // it is the lowest in a ring
}

// maxCycleLength is how many nodes a ring may have. In a longer one the joins wait until one is given up.
const maxCycleLength = 64

// refusesJoiners reports whether this node stands alone and is about to join others.
func (d *discovery) refusesJoiners(mbr *member.Member) bool {
	t := d.target.Load()
	switch {
	case !mbr.IsStandalone(), t != nil && t.winsCycle:
		return false
	case d.refusalReason(mbr) != "":
		return true
	}
	return t != nil && (t.address != "" || time.Since(t.since) < joinrpc.InfoTimeout)
}

// winsCycle reports whether the targets, from the node described by info on, lead back to this node's
// cluster, and none on the way has a cluster with a lower id.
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
			return false // it is its own target
		}
		info = next
	}
	return false
}
