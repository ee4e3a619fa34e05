package replica

import (
	"slices"

	"pipelinedht/partition/health"
)

// Draining
//
// A node that will stop soon, or whose disk is nearly full, drains. It gives up its roles, so that no
// operation has to wait for a promise to run out. It hands over the partitions of which it is primary, and
// the others drop it from the in-sync sets as far as the minimum allows. If it is needed in a partition, it
// stays there. On a full disk it then accepts deletes but no new values. Beacons and grants say that the node
// wants to leave. This is only advice. In the map the node is a peer like any other, and nothing is lost if
// no other node hears it.
//
// When all nodes stop together, the in-sync sets must stay unchanged. Otherwise only the last node to stop
// could serve a partition again. So a copy is dropped a moment after its node has said that it stops, because
// the primary may also be told to stop in that moment. And a node that stops does not drop silent copies.

// Withdraw begins to give up this node's roles, because it will stop soon. It still serves meanwhile. It
// stays in the in-sync sets that would be too small without it.
func (n *Node) Withdraw(now health.Instant) {
	n.setTime(now)
	n.stopping = true
	n.shedRoles()
}

// Withdrawn reports whether the node can stop now, because a longer wait would not help any partition.
func (n *Node) Withdrawn(now health.Instant) bool {
	n.setTime(now)
	return !n.up || !slices.ContainsFunc(n.replicas, func(r *localReplica) bool {
		return r != nil && r.inSync() && !r.isDrained()
	})
}

// SetFull says whether this node's disk is nearly full. The caller must make sure that this does not change
// often.
func (n *Node) SetFull(full bool, now health.Instant) {
	n.setTime(now)
	if n.full != full {
		n.full = full
		n.shedRoles()
	}
}

// isDraining reports whether this node drains.
func (n *Node) isDraining() bool { return n.stopping || n.full }

// shedRoles tells the others, and makes the proposals that are needed.
func (n *Node) shedRoles() {
	n.sendHeartbeats()
	for _, r := range n.replicas {
		if r != nil && r.primary != nil {
			r.primary.reconfigure()
		}
	}
}

// isDrained reports whether the node of an in-sync copy can stop now, because a longer wait would make
// no difference to the partition.
func (r *localReplica) isDrained() bool {
	if r.primary != nil {
		return !slices.ContainsFunc(r.primary.others, (*progress).canLead)
	}
	n := r.node
	p := n.peer(r.row.Primary)
	now, _ := n.m.Peer(p.id)
	primaryStops := p.health.StoppingSince() != 0 && now.Incarnation <= p.inc // otherwise it has been started again since
	return primaryStops || p.health.IsUnreachable() || n.m.IsSilent(p.id) || !r.worksWithout(n.cfg.Self)
}

// isDraining reports whether the peer must get no new role and lose its present ones: see "Draining".
func (p *peer) isDraining() bool { return p.health.Draining() != health.OK }
