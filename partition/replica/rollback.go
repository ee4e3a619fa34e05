package replica

import (
	"slices"

	"pipelinedht/partition"
)

// Recovery from a disk rollback
//
// A node may start from an old image of its disk, such as a volume snapshot. Then it lacks entries that it had
// acknowledged. If another replica is in sync, their Reports reveal that, and the old one is replaced as if it were
// damaged (progress.onReport). But it may be the only one in sync, because it was the last to stop:
//
//	node 1   7/100                       primary, rolled back from 7/300
//	node 3   7/100  7/101 ... 7/300      left the in-sync set when it stopped
//
// In any other case a primary has all entries that were ever committed. So if node 3 knows that 7/299 was committed,
// and the primary's log lacks it, that proves a rollback. Node 3 then keeps its replica unchanged, and responds to the
// Query with Ahead. The primary readmits it to the in-sync set, in a new term. That is the first case again: node 3
// leads, and node 1 is replaced.
//
// This works only until the primary appends an entry. So a sole replica that has restarted queries the learners
// before it serves. It also queries the former replicas, which a new plan may have detached while it was down. If both
// logs have entries of their own, they must be merged: see rescue.go.

// queriesLearners reports whether the primary's recovery includes the learners, because no follower can vouch for its
// log. A readmitted replica queries them too, since another one may be further ahead.
func (p *primary) queriesLearners() bool {
	n := p.node
	isSole := len(p.row.InSync) == 1 && !p.row.Unclean
	isInDoubt := p.unverified || n.rescues.hasProof(n.now)
	return isSole && isInDoubt && n.m.Level >= partition.RollbackLevel
}

// formerToQuery returns the former replicas that count as learners until recovery ends.
func (p *primary) formerToQuery() []partition.NodeID {
	if p.phase == recovering && p.queriesLearners() {
		return p.row.Former
	}
	return nil
}

// dismissFormer forgets those of them that are detached, at the end of recovery.
func (p *primary) dismissFormer() {
	isDetached := func(pr *progress) bool { return !p.row.HasCopy(pr.id) }
	if slices.ContainsFunc(p.others, isDetached) {
		p.updateProgress()
	}
}

// awaitsLearners reports whether recovery must wait for the response of a learner that may be ahead.
func (p *primary) awaitsLearners() bool {
	n := p.node
	waited := n.now.Sub(p.termStart)
	if !p.queriesLearners() || waited >= n.cfg.AckTimeout {
		return false
	}

	// If this node has completed Raft's quorum, nodes that started earlier come up only now.
	peersAreStarting := p.row.Term == partition.Term(n.upAt) && waited < n.cfg.TakeoverDelay
	return slices.ContainsFunc(p.others, func(pr *progress) bool {
		hasResponded := pr.state != probing || pr.saidNotAhead
		if hasResponded || pr.health.IsUnreachable() || pr.isFullLearner() {
			return false
		}
		isUp := !n.m.IsSilent(pr.id) && !pr.hasFailed()
		return isUp || peersAreStarting
	})
}

// isDetachedFormer reports whether a partition's row lists this node only as a former replica.
func (n *Node) isDetachedFormer(id partition.ID) bool {
	if int(id) >= len(n.m.Table) {
		return false
	}
	row := &n.m.Table[id]
	return slices.Contains(row.Former, n.cfg.Self) && !row.HasCopy(n.cfg.Self)
}

// respondAsFormer responds to a Query for a detached replica.
func (n *Node) respondAsFormer(from partition.NodeID, q *Query) {
	row := &n.m.Table[q.Partition]
	if q.Term != row.Term || from != row.Primary || n.m.Level < partition.RollbackLevel {
		return
	}

	r := n.replica(q.Partition) // an empty one is not stored, so a restart has lost it
	if r == nil || !r.holdForRescue(&q.Log) {
		n.out.send(from, partition.Small, &NotAhead{Partition: q.Partition, Term: q.Term})
	}
}

// canBeReadmitted reports whether this replica can take the place of a rolled-back primary with that log.
func (r *localReplica) canBeReadmitted(log *partition.Position) bool {
	m := r.node.m
	self, _ := m.Peer(r.node.cfg.Self)
	if m.Level < partition.RollbackLevel || self.State == partition.Leaving {
		return false
	}

	// If Raft was rolled back too, terms repeat, and do not tell which entries are new.
	termsRepeat := r.log.Last.Term > r.row.Term || log.Stamp > r.log.Stamp
	if termsRepeat || r.log.Lacks(log.Last) {
		return false
	}

	// Recovery replaces a primary that lacks committed entries. It fetches the others from the log.
	_, canFetch := r.log.IDAt(log.Last.Seq)
	return log.Last.Seq < r.log.Commit || canFetch
}

// onAhead readmits a replica to the in-sync set. The primary stops serving at once, so that its log stays a prefix of
// that replica's. If the replica is in sync already, and has refused a Fetch, the primary steps down instead.
func (p *primary) onAhead(from partition.NodeID, m *Ahead) {
	if m.Of != p.log.Last {
		return
	}
	if slices.Contains(p.row.InSync, from) {
		if p.phase == recovering && p.fetchSentAt != 0 {
			p.damaged = true
			p.advanceRecovery()
		}
		return
	}

	hasLongestLog := p.phase == serving || (p.phase == recovering && p.queriesLearners())
	if !hasLongestLog || p.proposed != nil {
		return
	}

	p.stopServing()
	set := append([]partition.NodeID{from}, p.row.InSync...)
	slices.Sort(set)
	p.proposeChange(p.node.cfg.Self, set, proposal{change: partition.Change{NewTerm: true}, urgent: true})
}
