package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
	"pipelinedht/partition/spread"
)

// Failure domains: a minority never outvotes the majority
//
// A node that is cut off sees the same as a node whose peers have all died. If it dropped them, or took over, it would
// be alone in the in-sync set. If it then died, no other replica could lead, although they have every write. So one
// node's word is not enough to shrink the set to one failure domain (package spread). That takes a second opinion:
//
//   - The Raft leader marks the other replicas as down. If a partition waits for that, it takes one second.
//   - A replica reports that it is damaged.
//   - For a takeover: a learner in another domain does not hear the primary either (Suspect).
//
// Without one the primary is blocked: it commits nothing and drops nobody. It repairs first. A spare, which is a
// learner in another domain, catches up and joins the set. Then the suspect follower can go:
//
//	in sync 1 2      target 1 2 3    the link between 1 and 2 fails; the Raft leader hears both
//	in sync 1 2 3                    3 has caught up, even if the primary could not finish its recovery
//	in sync 1 3
//
// A blocked primary that hears no spare either is stranded: probably it is the one that is cut off. It steps down and
// notifies the spares. They send Suspect, so that a follower takes over.
//
// Two replicas without a spare cannot tell which of them is cut off. Without zones, one that hears the rest of the
// cluster goes on alone after Config.AckTimeout. With zones they wait for the link or for the Raft leader, because a
// write must not be acknowledged in one zone while another one is up.

// requiredSpread returns what the in-sync set must span after a change that this node proposes.
func (r *localReplica) requiredSpread() spread.Width {
	if failpoint.On(failpoint.DropAnyone) {
		return spread.OneNode
	}
	return spread.Required(r.node.m, r.row, r.node.cfg.Self)
}

// keepsSpread reports whether this node may make set the in-sync set without a second opinion.
func (r *localReplica) keepsSpread(set []partition.NodeID) bool {
	n := r.node
	return spread.Of(n.m, spread.Up(n.m, set, n.cfg.Self)) >= r.requiredSpread()
}

// keepsZones is keepsSpread for dropping replicas that report themselves as stopping, full or slow. That is a second
// opinion, but no reason to acknowledge writes in a single zone.
func (r *localReplica) keepsZones(set []partition.NodeID) bool {
	return r.requiredSpread() < spread.TwoZones || r.keepsSpread(set)
}

// spares returns the learners any one of which would give set the required spread.
func (r *localReplica) spares(set []partition.NodeID) []partition.NodeID {
	return slices.DeleteFunc(without(r.row.Target, r.row.InSync...), func(id partition.NodeID) bool {
		return r.node.peer(id).isDraining() || !r.keepsSpread(append(slices.Clip(set), id))
	})
}

// breaksTie is called when the in-sync set may not shrink to set, and marks the replica as blocked. It reports whether
// the set may shrink after all, because two replicas without a spare have waited long enough.
func (r *localReplica) breaksTie(set []partition.NodeID) bool {
	n := r.node
	if r.blockedSince == 0 {
		r.blockedSince = n.now
	}
	if r.requiredSpread() == spread.TwoZones || len(spread.Up(n.m, r.row.InSync, n.cfg.Self)) > 2 || len(r.spares(set)) > 0 {
		return false
	}
	// hearsOthers comes first, so that its wait runs beside the AckTimeout.
	return r.hearsOthers() && n.now.Sub(r.blockedSince) >= n.cfg.AckTimeout
}

// hearsOthers reports whether this node has heard the rest of the cluster while blocked, or there is none. The first
// message counts only after SuspectTimeout: a node that was cut off may hear its partner a moment after the others.
func (r *localReplica) hearsOthers() bool {
	n := r.node
	hasOthers := false
	for _, p := range n.m.Peers {
		if slices.Contains(r.row.InSync, p.ID) || n.m.IsSilent(p.ID) {
			continue
		}

		hasOthers = true
		if n.peer(p.ID).health.LastGrant() > r.blockedSince {
			if r.heardOthersAt < r.blockedSince {
				r.heardOthersAt = n.now
			}
			return n.now.Sub(r.heardOthersAt) >= n.cfg.SuspectTimeout
		}
	}
	return !hasOthers
}

// isBlocked reports whether the primary has to wait for a suspect follower that it may not drop.
func (p *primary) isBlocked() bool { return p.blockedSince != 0 }

// isStranded reports whether the primary is blocked by replicas that it does not hear, and hears no spare.
func (p *primary) isStranded() bool {
	if !p.isBlocked() {
		return false
	}
	responding := p.node.responding(p.row.InSync)
	return !p.keepsSpread(responding) && len(p.node.responding(p.spares(responding))) == 0
}

// responding returns those of ids that respond to this node's heartbeats, and this node if it is among them.
func (n *Node) responding(ids []partition.NodeID) []partition.NodeID {
	return slices.DeleteFunc(slices.Clone(ids), func(id partition.NodeID) bool {
		return id != n.cfg.Self && !n.peer(id).health.IsGranting(n.now)
	})
}

// isTakeoverAllowed reports whether this follower may drop its primary without breaking the rule above. Followers that
// it does not hear do not count, because it would have to drop them next.
func (r *localReplica) isTakeoverAllowed() bool {
	n := r.node
	set := without(r.row.InSync, r.row.Primary)
	isShort := len(set) < r.row.MinInSync
	set = n.responding(set)
	if n.m.IsSilent(r.row.Primary) || r.keepsSpread(set) {
		return true
	}

	for id, at := range r.suspects {
		seconded := r.keepsSpread(append(slices.Clip(set), id)) && (isShort || r.keepsZones(set))
		if n.now.Sub(at) <= 2*n.cfg.ResendInterval && (id == r.row.Primary || seconded) {
			return true
		}
	}
	return r.breaksTie(set)
}

// suspectPrimary gives the followers a second opinion that the primary has failed.
func (r *localReplica) suspectPrimary() {
	n := r.node
	wasJustSent := r.suspectSentAt != 0 && n.now.Sub(r.suspectSentAt) < n.cfg.ResendInterval
	if n.m.Level < partition.SpreadLevel || wasJustSent {
		return
	}
	r.suspectSentAt = n.now
	for _, id := range without(r.row.InSync, r.row.Primary) {
		n.out.send(id, partition.Control, &Suspect{Partition: r.id, Term: r.row.Term})
	}
}

func (r *localReplica) onSuspect(from partition.NodeID) {
	if r.suspects == nil {
		r.suspects = make(map[partition.NodeID]health.Instant)
	}
	r.suspects[from] = r.node.now
}

// secondOpinions is the state of a replica that waits for a second opinion, or gives one. It lasts for one term.
type secondOpinions struct {
	blockedSince  health.Instant                      // since when it wants to drop a replica and may not
	heardOthersAt health.Instant                      // see hearsOthers; void if it is before blockedSince
	suspects      map[partition.NodeID]health.Instant // when each node last sent Suspect
	suspectSentAt health.Instant                      // when this node last did
}
