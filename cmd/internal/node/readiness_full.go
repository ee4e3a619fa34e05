package node

import (
	"context"
	"slices"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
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
	return p.haveSpace || p.areAhead && !caughtUp
}

// watchReadyPeers keeps sm.readyPeers up to date until ctx is done, while mbr is the current membership.
func (sm *spaceManager) watchReadyPeers(ctx context.Context, mbr *member.Member, current func() *member.Member) {
	for clock.SleepWithJitter(ctx, readyPeersInterval) == nil {
		view := mbr.Quorum.View()
		switch {
		case mbr != current():
		case view.Map == nil || sm.disk.Err() == nil:
			sm.readyPeers.Store(nil)
		default:
			reports, _ := fetchReports(ctx, mbr, view)
			sm.readyPeers.Store(readyPeersOf(view.Map, mbr.Record.Node, reports))
		}
	}
}

func readyPeersOf(m *partition.Map, self partition.NodeID, reports map[partition.NodeID]*NodeReport) *readyPeers {
	p, selfIsBehind := new(readyPeers), isBehind(m, self)
	for id, r := range reports {
		if r.NotReady == "" {
			p.haveSpace = p.haveSpace || !r.isFull()
			p.areAhead = p.areAhead || selfIsBehind && !isBehind(m, id)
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
