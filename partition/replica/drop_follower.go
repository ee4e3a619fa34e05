package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Dropping followers
//
// A write waits for every replica in the in-sync set. So the primary proposes the set without a follower that is not
// healthy. Package health gives the reason, and this file decides whether the partition can do without the follower:
//
//	state of the follower   dropped by     unless
//	damaged                 dropFailed
//	suspect                 dropFailed     one node or zone would remain, and no second opinion (failure_domains.go)
//	slow                    dropSlow       too few replicas or zones would remain (bypass.go)
//	draining                dropDraining   the same, or this node drains too
//
// The reasons are the values of health.Reason. health.Peer.CheckFollower decides when a follower is suspect.

// DroppedReplica is a replica that leaves the in-sync set because of its health.
type DroppedReplica struct {
	Peer       partition.NodeID
	WasPrimary bool // this node takes over from it
	Reason     health.Reason
}

// failure returns why the partition should go on without the replica; health.OK if it should wait for it.
func (pr *progress) failure() health.Reason {
	f := health.Follower{
		TermStart: pr.primary.termStart, AckedAt: pr.ackedAt, UnackedSince: pr.unackedSince, Transit: pr.transitTime(),
	}
	if pr.state != transferring { // a transfer has timeouts of its own
		f.WaitingSince = pr.waitingSince
	}
	return pr.health.CheckFollower(f, pr.node.now)
}

func (pr *progress) hasFailed() bool { return pr.failure() != health.OK }

// dropFailed proposes the set without the followers that are suspect or damaged and may be dropped. First it
// cancels the promotion of learners that are no longer healthy, since writes already wait for those too.
func (p *primary) dropFailed() bool {
	if p.phase == recovering && p.node.now < p.dropAfter {
		return false
	}

	changed := false
	for _, pr := range p.others {
		if pr.promoting && (pr.isDraining() || pr.staysOut() || pr.hasFailed()) {
			pr.promoting = false
			changed = true
		}
	}
	if changed {
		p.updateProgress()
	}

	drops := p.droppable()
	isForced := slices.ContainsFunc(drops, func(d DroppedReplica) bool { return forcesChange(d.Reason) })
	return p.drop(drops, proposal{urgent: true, forced: isForced})
}

// forcesChange reports whether a primary that cannot drop such a follower should step down. Not for a stuck disk: that
// may be the first sign that all storage stalls, Raft's too, and its node still grants the leases for reads.
func forcesChange(failure health.Reason) bool {
	return failure != health.OK && failure != health.DiskStuck
}

// droppable returns the failed followers that may be dropped now. If others have failed that may not, it marks the
// primary as blocked. For a stopping node, see drain.go.
func (p *primary) droppable() []DroppedReplica {
	var damaged, failed []DroppedReplica
	dropsSuspects := !p.node.stopping || (p.phase == recovering && p.hasSuccessor())
	selfReported := true // all of them report a stuck disk, which is a second opinion
	for _, pr := range p.others {
		switch {
		case !pr.inSync():
		case pr.state == reported && pr.needsSnapshot:
			d := DroppedReplica{Peer: pr.id, Reason: health.Damaged}
			damaged = append(damaged, d)
			failed = append(failed, d)
		case dropsSuspects:
			reason := pr.failure()
			if reason != health.OK {
				failed = append(failed, DroppedReplica{Peer: pr.id, Reason: reason})
				selfReported = selfReported && pr.health.IsDiskStuck()
			}
		}
	}

	if len(failed) > len(damaged) {
		set := without(p.row.InSync, peersOf(failed)...)
		isAllowed := p.keepsSpread(set) || (selfReported && p.keepsZones(set))
		if !isAllowed && !p.breaksTie(set) {
			return damaged
		}
	}

	p.blockedSince = 0
	return failed
}

// dropDraining proposes the set without draining followers, as far as the minimum allows.
func (p *primary) dropDraining() bool {
	n := p.node
	if n.isDraining() {
		return false
	}

	var drops []DroppedReplica
	for _, pr := range p.others {
		reason := pr.health.Draining()
		// Give a stopping follower one heartbeat interval: the whole cluster may be shutting down, this node included.
		inGrace := reason == health.Stopping && n.now.Sub(pr.health.StoppingSince()) < n.cfg.HeartbeatInterval
		if reason != health.OK && !inGrace && pr.inSync() && p.worksWithout(append(peersOf(drops), pr.id)...) {
			drops = append(drops, DroppedReplica{Peer: pr.id, Reason: reason})
		}
	}
	return p.drop(drops, proposal{urgent: true})
}

// worksWithout reports whether the in-sync set would still accept writes, in as many zones, without some replicas.
func (r *localReplica) worksWithout(ids ...partition.NodeID) bool {
	set := without(r.row.InSync, ids...)
	return len(set) >= r.row.MinInSync && r.keepsZones(set)
}

// drop proposes the set without drops, unless there are none. It reports whether it did.
func (p *primary) drop(drops []DroppedReplica, prop proposal) bool {
	if len(drops) > 0 {
		p.proposeWithout(drops, prop)
	}
	return len(drops) > 0
}

func (p *primary) proposeWithout(drops []DroppedReplica, prop proposal) {
	prop.drops = drops
	p.proposeChange(p.node.cfg.Self, without(p.row.InSync, peersOf(drops)...), prop)
}

// reportDrops adds the drops of a resolved proposal to Ready, if the map shows them. The proposal may
// have lost to another one.
func (p *proposal) reportDrops(n *Node) {
	row := &n.m.Table[p.change.Partition]
	for _, d := range p.drops {
		if row.Primary == n.cfg.Self && !slices.Contains(row.InSync, d.Peer) {
			n.out.ready.Dropped = append(n.out.ready.Dropped, d)
			if d.Reason.State() == health.Suspect && d.Reason != health.Damaged {
				n.peer(d.Peer).health.OnDropped(n.now)
			}
		}
	}
}

func peersOf(drops []DroppedReplica) (ids []partition.NodeID) {
	for _, d := range drops {
		ids = append(ids, d.Peer)
	}
	return ids
}
