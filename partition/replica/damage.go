package replica

import "pipelinedht/partition"

// Damage
//
// A damaged copy keeps its place in the in-sync set until another copy has the data that it lacks. It still
// stores entries, but it is not primary as long as others are in sync. It tells its primary, which drops it
// from the set and sends it everything again. Nothing of the copy is deleted before that transfer begins. If
// it is the only in-sync copy, it stays primary, because its readable part is all that is left.

// Damaged says that a read has found this node's copy of a partition damaged. It reports whether this was not
// known before.
func (n *Node) Damaged(id partition.ID) bool {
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

// isUnusable reports whether the copy can neither serve nor count as a full copy.
func (r *localReplica) isUnusable() bool { return r.damaged || r.log.Missing != nil }

// isUnfitToLead reports whether this node must not be primary.
func (r *localReplica) isUnfitToLead() bool {
	return r.log.Missing != nil || r.damaged && len(r.row.InSync) > 1
}

// announceDamage makes another copy take over from a damaged primary, or tells the primary that its backup is
// damaged.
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

// onDamaged proposes to drop a damaged in-sync copy from the set. Then the copy gets everything again.
func (pr *progress) onDamaged() {
	pr.probeLater()
	pr.state, pr.needsSnapshot = reported, true
	pr.primary.updateProgress()
	pr.primary.reconfigure()
}
