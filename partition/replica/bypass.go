package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/spread"
)

// Bypassing a sick node
//
// Package health finds the node (health/sickness.go). It hands its partitions over, and each primary drops it from the
// in-sync set if the partition can spare it. It stays a learner and gets every entry. So it is back in the set within
// a round trip when another replica fails, or announces that it will stop.

// evaluateHealth runs the detectors of sickness, and acts on a new verdict about this node.
func (n *Node) evaluateHealth() {
	if len(n.out.writes) > 0 {
		n.health.OnWritesQueued(n.now)
	}
	changed := n.health.Evaluate(n.m, n.now)
	n.isStuck = n.health.IsStuckAlone(n.now)
	if !changed {
		return
	}

	// A node that leads nothing would tell its peers only with the next probe.
	for _, p := range n.m.Peers {
		if p.ID != n.cfg.Self {
			n.peer(p.ID).sendHeartbeat()
		}
	}
	n.shedRoles()
}

// dropSlow proposes the set without a bypassed follower, if the partition can spare it.
func (p *primary) dropSlow() bool {
	for _, pr := range p.others {
		if pr.health.IsBypassed() && pr.inSync() && p.canSpare(pr.id) {
			return p.drop([]DroppedReplica{{Peer: pr.id, Reason: pr.health.SlowReason()}}, proposal{})
		}
	}
	return false
}

// staysOut reports whether a learner is too sick to join the in-sync set.
func (pr *progress) staysOut() bool { return pr.health.StaysOut() && pr.primary.canSpare(pr.id) }

// canSpare reports whether the partition has enough replicas without a sick one, which is better than none when a disk
// or a zone fails. Replicas that are about to go do not count: those that drain, and those outside the target.
func (p *primary) canSpare(sick partition.NodeID) bool {
	if p.isBlocked() {
		return false
	}

	n := p.node
	remaining := slices.DeleteFunc(without(p.row.InSync, sick), func(id partition.NodeID) bool {
		drains := n.isDraining()
		if id != n.cfg.Self {
			drains = n.peer(id).isDraining()
		}
		return drains || !slices.Contains(p.row.Target, id)
	})
	return len(remaining) >= max(p.row.MinInSync, 2) && spread.Of(n.m, remaining) >= spread.Of(n.m, p.row.Target)
}

// awaitsBypassed reports whether this stopping replica should wait until a bypassed one has taken its place. One that
// is too sick to catch up holds the stop up for Config.AckTimeout at most.
func (r *localReplica) awaitsBypassed() bool {
	n := r.node
	if n.now.Sub(n.stoppingSince) >= n.cfg.AckTimeout {
		return false
	}
	return slices.ContainsFunc(without(r.row.Target, r.row.InSync...), func(id partition.NodeID) bool {
		p := n.peer(id)
		return p.health.Fitness() != health.Fit && !p.isDraining() && !p.health.IsUnreachable() && !n.m.IsSilent(id)
	})
}

// HasCaughtUp reports whether each replica that this node should have is in sync, or has all that its primary had when
// they first met. For a bypassed node, the map does not show that.
func (n *Node) HasCaughtUp() bool {
	return n.up && !slices.ContainsFunc(n.replicas, func(r *localReplica) bool {
		if r == nil || r.inSync() || !slices.Contains(r.row.Target, n.cfg.Self) {
			return false
		}
		primary := n.peer(r.row.Primary)
		if n.m.IsSilent(primary.id) || primary.health.IsUnheard(n.now) {
			return false // waiting would not help
		}
		return r.goal == nil || r.isUnusable() || r.log.Last.Compare(*r.goal) < 0
	})
}

// isTooSlowToHandOver reports whether the primary should step down, so that a follower takes over without it. A handover
// waits for this node's Raft log twice: to learn who leads Raft, and to see the term in which its successor queries it.
func (p *primary) isTooSlowToHandOver() bool {
	n := p.node
	if !n.health.IsNearlyStuck(n.now) || n.m.Level < partition.LinkLevel { // an older release may take it back at once
		return false
	}

	hasUnfitFollower := slices.ContainsFunc(p.others, func(pr *progress) bool {
		return pr.inSync() && (!pr.canLead() || pr.health.Fitness() != health.Fit)
	})
	return !hasUnfitFollower && p.canSpare(n.cfg.Self)
}

// isStuckAlone reports whether the primary must step down, because its disk hangs and the partition can go on without
// it. A handover would not do: it cannot apply the new map, nor report its log to a successor.
func (p *primary) isStuckAlone() bool {
	n := p.node
	if !n.isStuck {
		return false
	}

	hasSuccessor := slices.ContainsFunc(p.others, func(pr *progress) bool { return pr.canLead() && !pr.health.IsDiskStuck() })
	hasSpare := len(n.responding(p.spares(without(p.row.InSync, n.cfg.Self)))) > 0
	isRepaired := hasSpare && len(p.row.InSync) <= p.row.MinInSync // no write is acknowledged before the spare is in
	return hasSuccessor && (p.worksWithout(n.cfg.Self) || isRepaired)
}
