package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// Corrupt replicas
//
// A corrupt replica stays in the in-sync set until another replica has the data that it lacks. It still stores entries,
// but does not lead while other replicas are in sync. It reports the corruption to its primary, which drops it from the
// set and sends it a snapshot. Nothing is deleted until the primary has verified that the whole snapshot is readable
// (Job.MustVerify).
//
// A corrupt primary keeps its role if it is the only in-sync replica or all replicas are corrupt, because its readable
// data is the best available.

// ReportCorruption records that a read found corruption in this node's replica of a partition. It returns true if the
// replica was considered usable until now.
func (n *Node) ReportCorruption(id partition.ID) bool {
	r := n.replica(id)
	if r == nil || r.isUnusable() || !n.up {
		return false
	}
	r.corrupt = true
	if r.detachedVersion == 0 {
		r.reportCorruption()
	}
	return true
}

// isUnusable reports whether the replica is corrupt or incomplete.
func (r *localReplica) isUnusable() bool { return r.corrupt || r.log.Missing != nil }

// isUnfitToLead reports whether the replica must not be primary.
func (r *localReplica) isUnfitToLead() bool {
	hasReplacement := len(r.row.InSync) > 1 && (r.primary == nil || !r.primary.hasOnlyCorruptFollowers())
	return r.log.Missing != nil || (r.corrupt && hasReplacement)
}

// hasOnlyCorruptFollowers reports whether all followers are corrupt and none has an entry that the primary lacks. Such
// an entry matters because it may have been acknowledged before the primary's disk was rolled back.
func (p *primary) hasOnlyCorruptFollowers() bool {
	return !slices.ContainsFunc(p.others, func(pr *progress) bool {
		isNoBetter := pr.state == reported && pr.needsSnapshot && pr.last.Compare(p.log.Last) <= 0
		return pr.inSync() && !isNoBetter
	})
}

// reportCorruption reports this replica's corruption to its primary. A corrupt primary steps down instead, if it is
// unfit to lead.
func (r *localReplica) reportCorruption() {
	n := r.node
	if r.primary != nil {
		if r.primary.phase != steppedDown && r.isUnfitToLead() {
			r.primary.stepDown()
		}
		return
	}

	if r.corruptionReportedAt == 0 || n.now.Sub(r.corruptionReportedAt) >= n.cfg.ResendInterval {
		r.corruptionReportedAt = n.now
		n.out.send(r.row.Primary, partition.Small, &Report{
			Partition: r.id, Term: r.row.Term, Last: r.log.Last, NeedsSnapshot: true,
		})
	}
}

// onCorrupt proposes to drop a corrupt follower from the in-sync set. The follower becomes a learner and receives a
// snapshot.
func (pr *progress) onCorrupt(last partition.EntryID) {
	pr.probeLater()
	pr.state = reported
	pr.last = last
	pr.needsSnapshot = true
	pr.primary.updateProgress()
	pr.primary.reconfigure()
}

// Backoff limits for transfers from a corrupt primary. Each attempt may read the whole replica before it fails.
const minCorruptionBackoff, maxCorruptionBackoff = time.Second, time.Minute

// backOffIfCorrupt delays the retry of a failed transfer if the primary is corrupt. Retrying is still worthwhile,
// because clients may overwrite the corrupt keys.
func (pr *progress) backOffIfCorrupt() {
	if pr.primary.corrupt {
		pr.backoff = min(max(2*pr.backoff, minCorruptionBackoff), maxCorruptionBackoff)
		pr.retryAt = pr.node.now.Add(pr.backoff)
	}
}
