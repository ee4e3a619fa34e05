package replica

import "pipelinedht/partition"

// Damaged replicas
//
// A damaged replica stays in the in-sync set until another replica has the data that it lacks. It still stores
// entries, but does not lead as long as others are in sync. It reports to its primary, which drops it from the set and
// sends it a snapshot. Nothing is deleted before that transfer begins. If it is the only in-sync replica, it stays
// primary, because its readable part is all that is left.

// ReportDamage records that a read has found this node's replica of a partition corrupt. It returns whether that is
// news.
func (n *Node) ReportDamage(id partition.ID) bool {
	r := n.replica(id)
	if r == nil || r.isUnusable() || !n.up {
		return false
	}
	r.damaged = true
	if r.detachedAt == 0 {
		r.announceDamage()
	}
	return true
}

// isUnusable reports whether the replica is damaged or incomplete.
func (r *localReplica) isUnusable() bool { return r.damaged || r.log.Missing != nil }

// isUnfitToLead reports whether the replica must not be primary.
func (r *localReplica) isUnfitToLead() bool {
	hasReplacement := len(r.row.InSync) > 1
	return r.log.Missing != nil || (r.damaged && hasReplacement)
}

// announceDamage makes a damaged primary step down. Any other replica reports the damage to its primary.
func (r *localReplica) announceDamage() {
	n := r.node
	if r.primary != nil {
		if r.primary.phase != steppedDown && r.isUnfitToLead() {
			r.primary.stepDown()
		}
		return
	}

	if r.damageAnnouncedAt == 0 || n.now.Sub(r.damageAnnouncedAt) >= n.cfg.ResendInterval {
		r.damageAnnouncedAt = n.now
		n.out.send(r.row.Primary, partition.Small, &Report{
			Partition: r.id, Term: r.row.Term, Last: r.log.Last, NeedsSnapshot: true,
		})
	}
}

// onDamaged proposes to drop a damaged follower from the in-sync set. As a learner it then gets a snapshot.
func (pr *progress) onDamaged() {
	pr.probeLater()
	pr.state = reported
	pr.needsSnapshot = true
	pr.primary.updateProgress()
	pr.primary.reconfigure()
}
