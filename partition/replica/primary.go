package replica

import (
	"cmp"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// primary is the state of a copy that is primary, in one term. Phases:
//
//	recovering ──> serving ──> steppedDown
//	     └────────────────────────^
//
// A new primary recovers before it serves. It asks every other in-sync copy for its state, fetches the
// entries that it lacks from the copy with the longest log, and sends the others the entries that they lack.
// Then all have the same log. No entry that any of them had is undone, and all entries are committed.
// Example: after the old primary's death backup A is the new primary. Its log ends at 7/100, and the log of
// backup B at 7/102. A fetches 101 and 102, and the first new entry is 9/103.
//
// An answer in the new term proves more than the state of the copy. The copy has seen the term, so it
// acknowledges nothing of an older term. If it was primary, it does not serve any more.
type primary struct {
	*localReplica
	phase     phase
	termStart health.Instant
	// dropAfter is the time when every promise has run out that this node had made when the term began.
	// Before that, a silent in-sync copy may be the former primary, which still answers reads. So recovery
	// must not continue without it.
	dropAfter health.Instant

	others []*progress // all other copies that have a place, ascending by ID
	// required are the copies that must acknowledge every entry and grant a lease: the in-sync copies, and
	// learners that will soon be in sync.
	// Invariant: required has all copies of row.InSync and of every proposed set whose outcome is unknown,
	// except this node's.
	required []*progress
	proposed *proposal // the change whose outcome is unknown; nil: none

	window  window
	waiters []waiter                 // clients' calls, in any order
	pending map[string]partition.Seq // newest entry of each key, while it is not committed
	dedupe  dedupe
	unsent  bool // it is in Node.unsent
	watched bool // see Node.Watch

	fetchSentAt       health.Instant // when the last Fetch was sent
	stepDownSentAt    health.Instant // when the last StepDown was sent
	broadcastCommit   partition.Seq  // the last commit sequence that was sent to all peers
	commitDirtyAt     health.Instant // when the last entry was made that persistCommits has not reported; 0: none
	commitPersistedAt health.Instant // when persistCommits last reported entries of this partition; 0: not yet
}

type phase uint8

const (
	recovering phase = iota
	serving
	steppedDown // the term is given up, and this node neither reads nor writes in it again
)

// becomePrimary starts the term that the map gives this node.
func (r *localReplica) becomePrimary() {
	n := r.node
	p := &primary{localReplica: r, termStart: n.now, dropAfter: n.now, pending: make(map[string]partition.Seq)}
	r.primary = p
	for _, id := range without(r.row.InSync, n.cfg.Self) {
		p.dropAfter = max(p.dropAfter, n.peer(id).noTakeoverUntil, n.startedAt.Add(n.cfg.TakeoverDelay))
	}
	p.updateProgress()
	p.advanceRecovery()
	p.reconfigure()
}

// endTerm ends the term, if there is one.
func (r *localReplica) endTerm() {
	p := r.primary
	if p == nil {
		return
	}
	r.primary = nil
	for _, pr := range p.others {
		pr.stop()
	}
	p.failWaiters()
}

// updateProgress updates others and required for the row and the proposed change.
func (p *primary) updateProgress() {
	p.others = slices.Clone(p.others) // a caller may range over the old list
	for _, id := range slices.Concat(p.row.InSync, p.row.Target) {
		if id != p.node.cfg.Self && p.progress(id) == nil {
			pr := &progress{peer: p.node.peer(id), primary: p}
			p.others = append(p.others, pr)
			pr.probe()
		}
	}
	slices.SortFunc(p.others, func(a, b *progress) int { return cmp.Compare(a.id, b.id) })
	p.others = slices.DeleteFunc(p.others, func(pr *progress) bool {
		gone := !p.row.HasCopy(pr.id) && !(pr.promoting && p.proposed != nil)
		if gone {
			pr.stop()
		}
		return gone
	})
	p.required = nil
	for _, pr := range p.others {
		if pr.inSync() {
			pr.promoting, pr.snapshots = false, 0
		}
		if pr.inSync() || pr.promoting || p.proposed.includes(pr.id) {
			p.required = append(p.required, pr)
		}
	}
	p.advanceCommit()
}

// progress returns the state of another copy; nil if it has no place.
func (p *primary) progress(id partition.NodeID) *progress {
	for _, pr := range p.others {
		if pr.id == id {
			return pr
		}
	}
	return nil
}

// receive handles a message for the primary.
func (p *primary) receive(from partition.NodeID, m partitionMessage) {
	if d, ok := m.(*Detached); ok {
		p.onDetached(from, d)
		return
	}
	pr := p.progress(from)
	if pr == nil {
		return
	}
	switch m := m.(type) {
	case *Ack:
		pr.onAck(m)
	case *ChunkAck:
		pr.onChunkAck(m)
	case *Report:
		pr.onReport(m)
	}
}

// tick does what is due.
func (p *primary) tick() {
	n := p.node
	for _, pr := range p.others {
		pr.tick()
	}
	p.dedupeRetention.mark(n.cfg.LogRetention, n.now, p.log.Last.Seq) // before the next transfer there may be no write
	p.advanceRecovery()
	if p.proposed != nil && Failpoint(forgetUnknown) && n.now.Sub(p.proposed.madeAt) > n.cfg.ResendInterval {
		p.proposed = nil
		p.updateProgress()
	}
	if p.phase != steppedDown && p.isCutOff() || p.phase == steppedDown && n.now.Sub(p.stepDownSentAt) >= n.cfg.ResendInterval {
		p.stepDown()
	}
	p.reconfigure()
}

// isCutOff reports whether service has waited for a change of the map for Config.TakeoverDelay, because Raft does not
// answer, or this node may not propose it. Perhaps another replica has better connections.
func (p *primary) isCutOff() bool {
	n := p.node
	if p.proposed != nil && n.now.Sub(p.proposed.madeAt) > n.cfg.TakeoverDelay {
		// Any open proposal holds up the recovery, and the next proposal, which would drop a silent replica.
		return p.proposed.forced || p.phase == recovering || slices.ContainsFunc(p.required, (*progress).hasFailed)
	}
	return p.isStranded() && n.now.Sub(p.blockedSince) > n.cfg.TakeoverDelay
}

// stepDown gives up the term and says so, until another copy has taken over, or this one has a new term.
func (p *primary) stepDown() {
	if p.phase == serving {
		p.failWaiters()
	}
	p.phase, p.stepDownSentAt = steppedDown, p.node.now
	for _, pr := range p.others {
		// A learner that hears of it supports a take-over. One that this node hears has no reason to.
		if pr.inSync() || !pr.health.IsGranting(p.node.now) {
			p.node.out.send(pr.id, partition.Control, &StepDown{Partition: p.id, Term: p.row.Term})
		}
	}
	if p.isUnfitToLead() {
		p.suspectPrimary()
	}
}
