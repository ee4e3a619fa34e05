package replica

import (
	"slices"

	"pipelinedht/partition/health"
)

// Draining
//
// A node drains if it is about to stop, or if its disk is nearly full. It sheds its roles, so that no operation has to
// wait for a takeover delay. It hands over its primaries, and the other primaries drop it from their in-sync sets as
// far as the minimum allows. Where it is needed, it stays; on a full disk it then accepts deletes but no new values.
// Heartbeats and lease grants announce that the node drains. That is only advice: in the map it is a peer like any
// other, and nothing is lost if nobody hears it.
//
// When all nodes stop together, the in-sync sets must stay as they are. Otherwise only the last node to stop could
// serve a partition again. So a primary waits a moment before it drops a stopping follower, in case it is stopped
// too. And a stopping primary does not drop suspect followers: it hands over, and leaves that to a successor that
// keeps running. It makes an exception if it has such a successor but is still recovering, because it can neither finish
// that beside a dead follower, nor hand over before.

// Drain starts to shed this node's roles, because it is about to stop. The node keeps serving meanwhile, and stays in
// the in-sync sets that would be too small without it.
func (n *Node) Drain(now health.Instant) {
	n.setTime(now)
	n.stopping = true
	n.stoppingSince = n.now
	n.shedRoles()
}

// IsDrained reports whether the node can stop now, because waiting longer would help no partition.
func (n *Node) IsDrained(now health.Instant) bool {
	n.setTime(now)
	return !n.up || !slices.ContainsFunc(n.replicas, func(r *localReplica) bool {
		return r != nil && r.inSync() && !r.isDrained()
	})
}

// SetFull sets whether this node's disk is nearly full. The caller must keep that from flapping.
func (n *Node) SetFull(full bool, now health.Instant) {
	n.setTime(now)
	if n.full != full {
		n.full = full
		n.shedRoles()
	}
}

func (n *Node) isDraining() bool { return n.stopping || n.full }

// shedRoles announces that this node drains or is slow, and proposes the handovers.
func (n *Node) shedRoles() {
	n.sendHeartbeats()
	for _, r := range n.replicas {
		if r != nil && r.primary != nil {
			r.primary.reconfigure()
		}
	}
}

// isDrained is Node.IsDrained for one in-sync replica.
func (r *localReplica) isDrained() bool {
	if r.primary != nil {
		return !r.primary.hasSuccessor() || r.primary.isBlocked() // a blocked primary cannot hand over
	}
	n := r.node
	p := n.peer(r.row.Primary)
	now, _ := n.m.Peer(p.id)
	primaryStops := p.health.StoppingSince() != 0 && now.Incarnation <= p.inc // and has not restarted since
	isIrreplaceable := !r.worksWithout(n.cfg.Self) && !r.awaitsBypassed()
	return primaryStops || p.health.IsUnreachable() || n.m.IsSilent(p.id) || isIrreplaceable
}

func (p *primary) hasSuccessor() bool { return slices.ContainsFunc(p.others, (*progress).canLead) }

// isDraining reports whether the peer must get no new role and lose its current ones.
func (p *peer) isDraining() bool { return p.health.Draining() != health.OK }
