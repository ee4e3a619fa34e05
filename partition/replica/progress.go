package replica

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// progress is another copy of a partition as its primary sees it. States:
//
//	probing ──> known ──> transferring ──> live
//	              └───────────────────────^
//
// Only a live copy gets each entry at once. A copy needs no transfer if the primary still has all entries in
// memory that it lacks. From every state it goes back to probing when a message may have been lost or does
// not fit.
type progress struct {
	*peer
	primary *primary
	state   progressState

	// counted: a learner that must already acknowledge, since it will soon be in the in-sync set.
	promoting bool

	// From its last Report. A transfer also moves last forward.
	queryNumber   uint64 // of the last Query
	last          partition.EntryID
	needsSnapshot bool // no part of the copy can be used
	common        partition.EntryID
	keys          [][]byte

	// transfer is the transfer to it. A finished one keeps its place among Config.MaxTransfers, and with it the large
	// window, until the live replica has been sent what was written meanwhile.
	transfer  *transfer
	snapshots int // begun since it was last in sync

	acked     partition.Seq // entries up to here are durable at the copy
	sent      partition.Seq // live: entries up to here were sent to it
	lastLarge partition.Seq // the last large entry that was sent
	// resendUpTo is the last entry that must be sent again. Until it is acknowledged, the primary ignores gaps,
	// because older messages cause them.
	resendUpTo partition.Seq
	// inflights are the messages with entries that the copy has not acknowledged.
	// Invariant: all of them travel on lane, so none overtakes another one.
	inflights   []inflight
	lane        partition.Lane
	isThrottled bool // it is in peer.blocked

	requestSentAt health.Instant // when the last message was sent that needs an answer
	waitingSince  health.Instant // since when an answer is missing; 0: no answer is missing
	resentAt      health.Instant // live: when entries last counted as lost
	// unackedSince is zero if everything is acknowledged. It goes on when a connection breaks, because a replica
	// that responds to every query may still get no entry.
	unackedSince health.Instant
	// bytesAhead is how many bytes may delay the next acknowledgement. At first these are the bytes that were under
	// way to the node when the wait began. It does not fall during the wait, although peer.inflightBytes does.
	bytesAhead int
}

type progressState uint8

const (
	probing      progressState = iota // the primary has asked for its state
	reported                          // it has answered; it waits for the end of recovery
	transferring                      // a transfer to it runs, or waits for its turn
	replicating                       // it gets each entry at once
)

// inSync reports whether the map has the copy in sync.
func (pr *progress) inSync() bool { return slices.Contains(pr.primary.row.InSync, pr.id) }

// stop ends all work for the copy.
func (pr *progress) stop() {
	pr.stopTransfer()
	pr.discardInflights()
	pr.state = probing
}

// probeLater asks the copy for its state after Config.ResendInterval. Messages that are on their way to it do not count
// any more.
func (pr *progress) probeLater() {
	n := pr.primary.node
	pr.stop()
	n.transfers.lastNumber++
	pr.queryNumber, pr.lastLarge, pr.requestSentAt, pr.waitingSince = n.transfers.lastNumber, 0, n.now, 0
}

// probe asks the copy for its state.
func (pr *progress) probe() {
	pr.probeLater()
	pr.sendQuery()
}

// probeReplicas asks a peer for the state of its copies. If the peer was not restarted, it asks only for copies
// that may have missed something.
func (p *peer) probeReplicas(restarted bool) {
	for _, r := range p.node.replicas {
		if r == nil || r.primary == nil {
			continue
		}
		switch pr := r.primary.progress(p.id); {
		case pr == nil:
		case !restarted && pr.transfer != nil && pr.transfer.isInProgress(): // it repeats its chunks
		case restarted || pr.state != replicating || pr.acked < pr.sent:
			pr.probe()
		}
		r.primary.retryPersistCommit()
	}
}

// sendQuery asks the copy for its state. A learner is asked only when the primary has everything that was
// ever committed (see holdForRescue), or cannot finish its recovery without the learner.
func (pr *progress) sendQuery() {
	p := pr.primary
	if p.phase == recovering && !pr.inSync() && !p.isBlocked() {
		return
	}
	pr.expectResponse()
	log := p.log.History()
	log.Missing = nil
	p.node.out.send(pr.id, partition.Small, &Query{Partition: p.id, Term: p.row.Term, Number: pr.queryNumber, Log: log})
}

// expectResponse notes that a message was sent that needs an answer.
func (pr *progress) expectResponse() {
	pr.requestSentAt = pr.primary.node.now
	if pr.waitingSince == 0 {
		pr.waitingSince = pr.requestSentAt
	}
}

// onReport notes the state of the copy.
func (pr *progress) onReport(m *Report) {
	p, n := pr.primary, pr.primary.node
	switch {
	case m.NeedsSnapshot && pr.inSync():
		pr.onDamaged()
		return
	case m.Number == 0 && (p.phase != recovering || !pr.inSync()):
		beingReplaced := pr.state == transferring && pr.transfer.snapshot
		if pr.state == probing || m.NeedsSnapshot && !beingReplaced {
			pr.probe() // it did not have this map when it was last asked, or is damaged
		}
		return
	case pr.state != probing || m.Number != 0 && m.Number != pr.queryNumber:
		return
	case pr.inSync() && m.Last.Seq < p.log.Commit:
		// The copy had these entries, so its disk went back to an earlier time.
		pr.onDamaged()
		return
	case pr.inSync() && p.log.Last.Seq < m.Commit: // the same for this node's disk
		p.damaged = true
	}
	if !pr.hasLease(p.row.Term) && n.now.Sub(pr.health.LastHeartbeat()) >= n.cfg.HeartbeatInterval/5 {
		pr.sendHeartbeat() // it has just started, and need not wait for the next turn
	}
	pr.continueFrom(m)
}

// continueFrom continues when the state of the copy is known.
func (pr *progress) continueFrom(report *Report) {
	pr.state, pr.waitingSince = reported, 0
	pr.last, pr.needsSnapshot, pr.common, pr.keys = report.Last, report.NeedsSnapshot, report.Common, report.Keys
	if pr.primary.phase == serving || pr.isSpare() {
		pr.catchUp()
	}
	pr.primary.advanceRecovery()
}

// isSpare reports whether the replica is a learner that catches up during the recovery of a blocked primary. It
// gets the primary's log, which has every acknowledged write. Once a proposal names it, it must stay complete.
func (pr *progress) isSpare() bool {
	p := pr.primary
	return p.phase == recovering && p.isBlocked() && !pr.inSync() && !p.proposed.includes(pr.id)
}

// matchesPrimary reports whether the replica has reported the same log and data as the primary has.
func (pr *progress) matchesPrimary() bool {
	return pr.state == reported && !pr.needsSnapshot && len(pr.keys) == 0 && pr.common == pr.last && pr.last == pr.primary.log.Last
}

// catchUp brings a learner, whose Report is known, to the state of the primary. It decides what to send. If the
// copy lacks no more than the window has, it sends only the new entries. If no part of the copy can be used, or
// the log does not reach back to the last common entry any more, it sends a snapshot. Otherwise it sends a delta:
// the keys that have changed since that entry.
func (pr *progress) catchUp() {
	p := pr.primary
	switch {
	case pr.isFullLearner(): // nothing, for now
	case pr.needsSnapshot && p.proposed.includes(pr.id): // if it gets into the set, it is dropped first
	case pr.needsSnapshot && p.durable < pr.resendUpTo:
		// Its Acks from before the damage may still arrive. They are true again only if the transfer has those entries.
	case pr.needsSnapshot:
		pr.startTransfer(transfer{snapshot: true})
	case pr.common != pr.last && len(pr.keys) == 0:
		// The copy thought it was in sync, or does not know what it changed.
		pr.probeLater()
	case p.phase == recovering && pr.matchesPrimary():
		p.reconfigure()
	case p.phase == serving && pr.common == pr.last && len(pr.keys) == 0 && pr.common.Seq >= p.window.base.Seq:
		pr.becomeReplicating(pr.common.Seq)
		p.scheduleSend()
		p.advanceCommit() // which may have waited for the copy
		p.reconfigure()
	case pr.common.Seq == 0 || pr.common.Seq+1 < p.log.History().LogStart:
		pr.startTransfer(transfer{snapshot: true})
	default:
		pr.startTransfer(transfer{after: pr.common, keys: pr.keys})
	}
}

// becomeReplicating begins to send entries to the copy, which has everything up to seq.
func (pr *progress) becomeReplicating(seq partition.Seq) {
	if seq > pr.acked || seq >= pr.primary.log.Last.Seq {
		pr.unackedSince = 0
	}
	pr.state, pr.acked, pr.sent, pr.waitingSince = replicating, seq, seq, 0
}

// isCatchingUp reports whether the replica is a learner that will be in sync after its transfer.
func (pr *progress) isCatchingUp() bool { return pr.transfer != nil && !pr.inSync() && !pr.hasFailed() }

// isFullLearner reports whether the copy must get nothing, because its disk is full and no write waits for it.
func (pr *progress) isFullLearner() bool {
	return pr.health.IsFull() && !slices.Contains(pr.primary.required, pr)
}

// tick repeats messages that may have been lost. It repeats nothing to a lost node. Otherwise all entries in
// memory would be encoded twice a second for no receiver.
func (pr *progress) tick() {
	p, n, resend := pr.primary, pr.primary.node, pr.primary.node.cfg.ResendInterval
	if pr.isFullLearner() {
		pr.probeLater()
		return
	}
	if pr.state == replicating {
		if pr.unackedSince != 0 && n.now.Sub(max(pr.unackedSince, pr.ackedAt)) >= resend {
			pr.bytesAhead = max(pr.bytesAhead, pr.inflightBytes) // nothing arrives, so later bytes may delay the entries, too
		}
		if pr.acked < pr.sent && pr.isOverdue(max(pr.waitingSince, pr.resentAt), resend, 4*resend) && !pr.health.IsSuspect(n.now) {
			pr.resend(pr.acked)
		}
		pr.releaseTransfer()
		return
	}
	if n.now.Sub(pr.requestSentAt) < resend {
		return
	}
	switch pr.state {
	case probing:
		pr.sendQuery()
	case reported:
		if p.phase == serving && !pr.inSync() || pr.isSpare() {
			pr.catchUp()
		}
	case transferring:
		pr.transfer.tick()
	}
}

// isResponsive reports whether a learner acknowledges and grants at present, so that no write has to wait for
// it when it is counted. The grants of a process that is gone stay valid for a while, and do not show that it
// runs.
func (pr *progress) isResponsive() bool {
	n := pr.primary.node
	return !pr.hasFailed() && pr.hasLease(pr.primary.row.Term) && (pr.waitingSince == 0 || n.now.Sub(pr.waitingSince) < n.cfg.HeartbeatInterval)
}

// canLead reports whether the copy is in sync and may become primary soon.
func (pr *progress) canLead() bool {
	isDown := pr.primary.node.m.IsSilent(pr.id)
	return pr.inSync() && !isDown && !pr.isDraining() && !pr.needsSnapshot && !pr.hasFailed()
}
