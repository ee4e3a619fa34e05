package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// Damaged replicas
//
// A damaged replica stays in the in-sync set until another replica has the data that it lacks. It still stores
// entries, but does not lead as long as others are in sync. It reports to its primary, which drops it from the set and
// sends it a snapshot. Nothing is deleted before the primary has read all of that (Job.MustVerify). A damaged primary
// stays if it is the only in-sync replica, or all are damaged, because its readable part is the best that is left.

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
	hasReplacement := len(r.row.InSync) > 1 && (r.primary == nil || !r.primary.hasOnlyDamagedFollowers())
	return r.log.Missing != nil || (r.damaged && hasReplacement)
}

// hasOnlyDamagedFollowers reports whether no follower can take over, and none has an entry that the primary lacks. Such an
// entry may be an acknowledged one, if the primary's disk was rolled back.
func (p *primary) hasOnlyDamagedFollowers() bool {
	return !slices.ContainsFunc(p.others, func(pr *progress) bool {
		isNoBetter := pr.state == reported && pr.needsSnapshot && pr.last.Compare(p.log.Last) <= 0
		return pr.inSync() && !isNoBetter
	})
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
func (pr *progress) onDamaged(last partition.EntryID) {
	pr.probeLater()
	pr.state = reported
	pr.last = last
	pr.needsSnapshot = true
	pr.primary.updateProgress()
	pr.primary.reconfigure()
}

// Each attempt at a transfer may read the whole replica before it fails again.
const minDamageBackoff, maxDamageBackoff = time.Second, time.Minute

// backOffIfDamaged delays the next transfer, if the last has failed at a damaged primary. It is still worth a try, because
// clients may overwrite the damaged keys.
func (pr *progress) backOffIfDamaged() {
	if pr.primary.damaged {
		pr.backoff = min(max(2*pr.backoff, minDamageBackoff), maxDamageBackoff)
		pr.retryAt = pr.node.now.Add(pr.backoff)
	}
}
