package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Time that goes backwards
//
// A node may start from an old copy of its disk: a snapshot, or a restored backup. Then it lacks entries that
// it had acknowledged. If there is no other in-sync copy, it becomes primary and continues from the old
// state. Example:
//
//	node 1   7/100  9/101 9/102                 put back to 7/100, then primary in term 9
//	node 3   7/100  7/101 7/102 ... 7/300       in sync before, and returns later
//
// Without such a case, a primary that serves has all entries that were ever committed. So if node 3 knows
// that 7/299 was committed, and the primary's log lacks it, the disk of node 1 must have gone back. Node 3
// then keeps its copy unchanged, and writes all records after 7/100 to the partition again (JobRescue). It
// writes them as imports with their old versions, so that later writes stay. Only then does its copy follow
// the primary.
//
// A copy learns a moment late that its newest entries are committed. After a crash they look like entries
// that were never committed, and every crash of a primary may leave such entries. So these entries are also
// kept if another copy of this node has the proof. A copy waits for a moment to find out.

// rescues describes the copies of a node that have entries which the cluster has lost.
type rescues struct {
	provenAt health.Instant // when a copy last had committed entries that the cluster lacks; 0: never
	running  int            // jobs
}

// rescueWindow is how long entries count as lost because another copy has the proof. Without this limit,
// entries of an ordinary failover weeks later would be written again, too.
const rescueWindow = time.Minute

// holdForRescue reports whether the copy must stay unchanged for now, since it has entries that its primary lacks.
// It also starts their rescue, after which the copy may change. log is the log of the primary, which serves.
// Entries of the present term do not count, because they may have been written after log was sent.
func (r *localReplica) holdForRescue(log *partition.Position) bool {
	n := r.node
	if r.inSync() || r.isUnusable() || r.log.Last.Term == r.row.Term || !log.Lacks(r.log.Last) ||
		Failpoint(forgetCommitted) {
		return false
	}
	if r.log.Last.Term < partition.Term(r.row.RolledBackAt) {
		return false // an operator has given these entries up, and they would undo deletes since then
	}
	if r.rescuedUpTo == r.log.Last {
		return n.rescues.running > 0 // all end together, so that the proof still exists after a crash
	}
	if committed, ok := r.log.IDAt(r.log.Commit); ok && log.Lacks(committed) {
		n.rescues.provenAt = n.now
	}
	if n.rescues.provenAt == 0 || n.now.Sub(n.rescues.provenAt) > rescueWindow {
		return n.now.Sub(r.termSeenAt) < n.cfg.TakeoverDelay
	}
	if !r.rescuing {
		r.rescuing = true
		n.rescues.running++
		common, ok := r.log.Common(log)
		n.out.addJob(Job{Kind: JobRescue, Partition: r.id, Term: r.row.Term, After: common, Reset: !ok})
	}
	return true
}

// onRescued notes that all lost records of a copy are in the partition again.
func (n *Node) onRescued(id partition.ID) {
	n.rescues.running--
	if r := n.replica(id); r != nil && r.rescuing { // otherwise it was given up meanwhile
		r.rescuing, r.rescuedUpTo = false, r.log.Last
	}
}
