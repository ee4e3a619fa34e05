package capacity

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// A full node still serves reads and deletes. Nodes of equal size fill up together, and if all became unready, clients
// could not even delete keys. A full node therefore becomes unready only if another node is ready and can serve clients
// better. Free space alone is not enough, because a new node is unready until it has its replicas.

// readyPeersInterval is how often a full node asks the others whether they are ready.
const readyPeersInterval = time.Second

// readyPeers is what a full node knows of the other nodes that are ready.
type readyPeers struct {
	haveSpace bool // some ready node is not full
	areAhead  bool // some ready node has all its replicas in sync, and this node does not
}

// areBetterOff reports whether a full node should become unready, so that clients use other nodes. p is nil until the
// other nodes have been queried.
//
// A node that has not caught up since its start also yields to full nodes that are in sync. A rolling restart then
// waits, instead of stopping the next node, which may have the last in-sync replicas.
func (p *readyPeers) areBetterOff(caughtUp bool) bool {
	if p == nil {
		return !caughtUp
	}
	return p.haveSpace || (p.areAhead && !caughtUp)
}

// watchReadyPeers polls the other nodes while this node is full, to learn whether a ready node could serve clients
// better. It runs until ctx is done, and polls only while mbr is the current membership.
func (mgr *Manager) watchReadyPeers(ctx context.Context, mbr *member.Member, current func() *member.Member) {
	for clock.SleepWithJitter(ctx, readyPeersInterval) == nil {
		view := mbr.Quorum.View()
		switch {
		case mbr != current():
		case view.Map == nil || mgr.disk.Err() == nil:
			mgr.readyPeers.Store(nil)
		default:
			reports, _ := mbr.FetchReports(ctx, view)
			mgr.readyPeers.Store(readyPeersOf(view.Map, mbr.Record.Node, reports))
		}
	}
}

func readyPeersOf(m *partition.Map, self partition.NodeID, reports map[partition.NodeID]*status.NodeReport) *readyPeers {
	p := new(readyPeers)
	selfIsBehind := isBehind(m, self)
	for id, r := range reports {
		if r.NotReady == "" {
			p.haveSpace = p.haveSpace || !r.IsFull()
			p.areAhead = p.areAhead || (selfIsBehind && !isBehind(m, id))
		}
	}
	return p
}

// isBehind reports whether any of a node's target replicas is not in sync.
func isBehind(m *partition.Map, node partition.NodeID) bool {
	return slices.ContainsFunc(m.Rows, func(row partition.Row) bool {
		return slices.Contains(row.Target, node) && !slices.Contains(row.InSync, node)
	})
}

// ShouldYield reports whether this node, which is full, should turn unready.
func (mgr *Manager) ShouldYield(caughtUp bool) bool {
	return mgr.readyPeers.Load().areBetterOff(caughtUp)
}

// HasMissedDeletes reports whether this node, which is full, has out-of-sync replicas and clearly more data than any
// other node. The others send nothing to a full node, not even deletes, so it would stay full forever.
func HasMissedDeletes(ctx context.Context, mbr *member.Member, stored uint64) bool {
	m := mbr.Raft.Map()
	if m == nil || !isBehind(m, mbr.Record.Node) {
		return false
	}
	largest := uint64(0)
	reports, _ := mbr.FetchReports(ctx, health.View{Map: m})
	for _, r := range reports {
		largest = max(largest, r.Stored)
	}
	return largest > 0 && stored > largest+largest/8
}
