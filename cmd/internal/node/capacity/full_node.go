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

// A full node still serves reads and deletes. Nodes of one size fill together, and if all of them turned unready, no
// client could even delete keys. So a full node turns unready only in favour of a node that is ready and better off.
// Free space alone does not count, because a node that was just added is unready until it has its replicas.

// readyPeersInterval is how often a full node asks the others whether they are ready.
const readyPeersInterval = time.Second

// readyPeers is what a full node knows of the other nodes that are ready.
type readyPeers struct {
	haveSpace bool // one of them is not full
	areAhead  bool // one of them has all its replicas in sync, and this node has not
}

// areBetterOff reports whether a full node should leave its clients to the others. p is nil until it has asked them.
//
// A node that has not caught up since its start also yields to full nodes that are ahead. A rolling restart then waits
// for it, instead of stopping the next node, which may have the last in-sync replicas.
func (p *readyPeers) areBetterOff(caughtUp bool) bool {
	if p == nil {
		return !caughtUp
	}
	return p.haveSpace || (p.areAhead && !caughtUp)
}

// watchReadyPeers keeps mgr.readyPeers up to date until ctx is done, while mbr is the current membership.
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

// isBehind reports whether a node should have a replica that is not in sync.
func isBehind(m *partition.Map, node partition.NodeID) bool {
	return slices.ContainsFunc(m.Table, func(row partition.Row) bool {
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
