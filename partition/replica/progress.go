package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// progress is the primary's view of another replica of its partition. Its states:
//
//	probing ──> reported ──> transferring ──> replicating
//	               └────────────────────────────^
//
// The transfer is skipped if the in-memory log tail has all entries that the replica lacks. Any state returns to
// probing when a message may have been lost or does not match the expected log position.
type progress struct {
	*peer   // shared by all partitions that have a replica on the peer
	primary *primary
	state   progressState

	// promoting marks a learner that is about to join the in-sync set. Commits already wait for it (primary.required).
	// Invariant: it is never set for a replica that is in sync.
	promoting bool

	// reportedNotAhead marks a detached replica that has answered the Query with NotAhead: it has no committed entry
	// that the primary lacks. It sends no Report, so recovery must not wait for one (see rollback.go).
	reportedNotAhead bool

	// The number of the last Query sent to the replica, and the log position from the replica's Report. A finished
	// transfer also advances pr.last.
	queryNumber   uint64
	last          partition.EntryID
	needsSnapshot bool
	common        partition.EntryID
	keys          [][]byte

	// transfer is the current transfer to the replica. A finished transfer still counts against Config.MaxTransfers,
	// and keeps the log tail enlarged, until the entries written during the transfer have been sent.
	// Invariant: it is not nil while transferring, and nil while probing.
	transfer  *transfer
	snapshots int // snapshots started since the replica was last in sync
	// retryAt is the earliest time at which a corrupt primary retries a failed transfer.
	retryAt health.Instant
	backoff time.Duration

	// acked is the last sequence that is durable at the replica. It never decreases while replicating. If commits wait
	// for this replica (primary.required), the commit sequence never advances past it.
	// Invariant: acked <= sent.
	acked partition.Seq
	// sent is the last sequence sent to the replica while replicating. A resend rewinds it.
	// Invariant: sent <= primary.log.Last.Seq.
	sent      partition.Seq
	lastLarge partition.Seq // the last large entry that was sent
	// resendUpTo is the last entry that must be resent. Until it is acknowledged, the primary ignores reported gaps,
	// because they are caused by messages from before the resend.
	resendUpTo partition.Seq
	// inflights are the unacknowledged messages with entries.
	// Invariant: all of them travel on lane, so none overtakes another. There are none unless replicating.
	inflights   []inflight
	lane        partition.Lane
	isThrottled bool // waiting for flow control, and listed in peer.throttled

	requestSentAt health.Instant // when the last message that needs a response was sent
	waitingSince  health.Instant // when the wait for a response began; zero if none is outstanding
	resentAt      health.Instant // replicating: when entries were last resent
	// unackedSince is when the wait for the next acknowledgement began, or zero if all entries are acknowledged. Unlike
	// waitingSince, it survives a broken connection, because a replica may respond to every Query and still receive no
	// entries.
	unackedSince health.Instant
	// bytesAhead is how many bytes may delay the next Ack. It starts as the bytes in flight to the peer when the wait
	// began. Unlike peer.inflightBytes, it does not fall during the wait.
	bytesAhead int
}

type progressState uint8

const (
	probing      progressState = iota // waiting for the replica's Report
	reported                          // Report received; waiting for recovery to end, or for catchUp
	transferring                      // a transfer is running or queued
	replicating                       // new entries are sent immediately
)

func (pr *progress) inSync() bool { return slices.Contains(pr.primary.row.InSync, pr.id) }

// stop cancels the transfer and forgets the entries in flight.
func (pr *progress) stop() {
	pr.stopTransfer()
	pr.discardInflights()
	pr.state = probing
}

// probeLater returns to probing and lets tick send the Query after Config.ResendInterval. Responses to earlier messages
// are ignored from now on.
func (pr *progress) probeLater() {
	n := pr.primary.node
	pr.stop()
	n.transfers.lastNumber++
	pr.queryNumber = n.transfers.lastNumber
	pr.lastLarge = 0
	pr.requestSentAt = n.now
	pr.waitingSince = 0
}

// probe returns to the probing state, and immediately queries the replica's log position.
func (pr *progress) probe() {
	pr.probeLater()
	pr.sendQuery()
}

// probeReplicas queries each of the peer's replicas that may have missed a message. If the peer has restarted, it
// queries them all.
func (p *peer) probeReplicas(restarted bool) {
	for _, r := range p.node.replicas {
		if r == nil || r.primary == nil {
			continue
		}

		pr := r.primary.progress(p.id)
		switch {
		case pr == nil:
		case !restarted && pr.transfer != nil && pr.transfer.isInProgress(): // the transfer resends its chunks
		case restarted || pr.state != replicating || pr.acked < pr.sent:
			pr.probe()
		}
		r.primary.retryPersistCommit()
	}
}

// sendQuery asks the replica for its log position. Learners are queried only after recovery, unless recovery needs
// them. Until recovery ends, the primary may lack committed entries, which a learner would mistake for a disk rollback
// (see holdForRescue).
func (pr *progress) sendQuery() {
	p := pr.primary
	if p.phase == recovering && !pr.inSync() && !p.isBlocked() && !p.queriesLearners() {
		return
	}
	pr.expectResponse()
	log := p.log.History()
	log.Missing = nil
	p.node.out.send(pr.id, partition.Small, &Query{Partition: p.id, Term: p.row.Term, Number: pr.queryNumber, Log: log})
}

// expectResponse records that a message was sent that needs a response.
func (pr *progress) expectResponse() {
	pr.requestSentAt = pr.primary.node.now
	if pr.waitingSince == 0 {
		pr.waitingSince = pr.requestSentAt
	}
}

func (pr *progress) onReport(m *Report) {
	p := pr.primary
	n := p.node
	isForOtherQuery := m.Number != 0 && m.Number != pr.queryNumber
	switch {
	case m.NeedsSnapshot && pr.inSync():
		pr.onCorrupt(m.Last)
		return
	case m.Number == 0 && (p.phase != recovering || !pr.inSync()):
		beingReplaced := pr.state == transferring && pr.transfer.snapshot
		isNewlyCorrupt := m.NeedsSnapshot && !beingReplaced
		if pr.state == probing || isNewlyCorrupt {
			pr.probe() // the replica had an older map at the last Query, or is corrupt
		}
		return
	case pr.state != probing || isForOtherQuery:
		return
	case pr.inSync() && p.isRolledBack(m.Last):
		// The replica has lost entries that it once stored, so its disk was rolled back.
		pr.onCorrupt(m.Last)
		return
	case pr.inSync() && p.log.Last.Seq < m.Commit: // this node's disk was rolled back
		p.corrupt = true
	}

	if !pr.hasLease(p.row.Term) && n.now.Sub(pr.health.LastHeartbeat()) >= n.cfg.HeartbeatInterval/5 {
		pr.sendHeartbeat() // the peer has just started; request a lease without waiting for the next heartbeat
	}
	pr.continueFrom(m)
}

// isRolledBack reports whether a follower whose log ends at last was restored from an old disk: it lacks a committed
// entry, or a later term has replaced its last entry. onFetch makes the corresponding check for the primary.
func (p *primary) isRolledBack(last partition.EntryID) bool {
	hasDiverged := last.Term < p.log.Last.Term && p.log.Lacks(last)
	return last.Seq < p.log.Commit || hasDiverged
}

// continueFrom adopts the replica's reported position, and continues catch-up or recovery from there.
func (pr *progress) continueFrom(report *Report) {
	pr.state = reported
	pr.waitingSince = 0
	pr.last = report.Last
	pr.needsSnapshot = report.NeedsSnapshot
	pr.common = report.Common
	pr.keys = report.Keys
	if pr.primary.phase == serving || pr.isSpare() {
		pr.catchUp()
	}
	pr.primary.advanceRecovery()
}

// isSpare reports whether the replica is a learner that should catch up during recovery, because the primary is blocked
// by a follower that it may not drop. The learner gets the primary's log, which has every acknowledged write. A learner
// in a pending proposal is excluded, because it must stay complete.
func (pr *progress) isSpare() bool {
	p := pr.primary
	return p.phase == recovering && p.isBlocked() && !pr.inSync() && !p.proposed.includes(pr.id)
}

// matchesPrimary reports whether the replica has reported the same log and data as the primary's.
func (pr *progress) matchesPrimary() bool {
	return pr.state == reported && !pr.needsSnapshot && len(pr.keys) == 0 &&
		pr.common == pr.last && pr.last == pr.primary.log.Last
}

// catchUp uses a learner's Report to choose how to bring the learner up to date:
//
//   - plain replication, if the in-memory log tail has all missing entries;
//   - a snapshot, if the learner's data is unusable or the log no longer reaches back to the last common entry;
//   - otherwise a delta, which contains the keys changed since that entry.
func (pr *progress) catchUp() {
	p := pr.primary
	switch {
	case pr.isFullLearner(): // send nothing until the learner has disk space
	case p.node.now < pr.retryAt:
	// A pending proposal may add the learner to the in-sync set. If so, it must be dropped again before it gets a
	// snapshot.
	case pr.needsSnapshot && p.proposed.includes(pr.id):
	case pr.needsSnapshot && p.durable < pr.resendUpTo:
		// Acks sent before the corruption may still arrive and be counted. Delay the snapshot until it would contain
		// every entry that such an Ack could cover.
	case pr.needsSnapshot:
		pr.startTransfer(transfer{snapshot: true})
	case pr.common != pr.last && len(pr.keys) == 0:
		// The logs differ, but the Report lists no keys: the replica considered itself in sync, or does not know which
		// keys it changed.
		pr.probeLater()
	case p.phase == recovering && pr.matchesPrimary():
		p.reconfigure()
	case p.phase == serving && pr.common == pr.last && len(pr.keys) == 0 && pr.common.Seq >= p.logTail.base.Seq:
		pr.becomeReplicating(pr.common.Seq)
		p.scheduleSend()
		p.advanceCommit() // the commit may have waited for this replica
		p.reconfigure()
	case pr.common.Seq == 0 || pr.common.Seq+1 < p.log.History().LogStart:
		pr.startTransfer(transfer{snapshot: true})
	default:
		pr.startTransfer(transfer{after: pr.common, keys: pr.keys})
	}
}

// becomeReplicating starts to send entries to the replica, which has everything up to seq.
func (pr *progress) becomeReplicating(seq partition.Seq) {
	if seq > pr.acked || seq >= pr.primary.log.Last.Seq {
		pr.unackedSince = 0
	}
	pr.state = replicating
	pr.acked = seq
	pr.sent = seq
	pr.waitingSince = 0
}

// isCatchingUp reports whether the replica is a learner that will be in sync after its transfer.
func (pr *progress) isCatchingUp() bool {
	return pr.transfer != nil && !pr.inSync() && !pr.hasFailed() && !pr.staysOut()
}

// isFullLearner reports whether the replica's disk is full and no write waits for it. Such a replica is sent nothing.
func (pr *progress) isFullLearner() bool {
	return pr.health.IsFull() && !slices.Contains(pr.primary.required, pr)
}

// tick resends messages that may have been lost. Entries are not resent to a suspect peer, to avoid encoding the whole
// log tail twice a second for a dead node.
func (pr *progress) tick() {
	p := pr.primary
	n := p.node
	resend := n.cfg.ResendInterval
	if pr.isFullLearner() {
		pr.probeLater()
		return
	}

	if pr.state == replicating {
		if pr.unackedSince != 0 && n.now.Sub(max(pr.unackedSince, pr.ackedAt)) >= resend {
			// No Acks are arriving, so bytes sent since the wait began may be delaying them too.
			pr.bytesAhead = max(pr.bytesAhead, pr.inflightBytes)
		}
		if pr.acked < pr.sent && pr.isOverdue(max(pr.waitingSince, pr.resentAt), resend, 4*resend) &&
			!pr.health.IsSuspect(n.now) {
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
		isWaitingLearner := p.phase == serving && !pr.inSync()
		if isWaitingLearner || pr.isSpare() {
			pr.catchUp()
		}
	case transferring:
		pr.transfer.tick()
	}
}

// isResponsive reports whether a learner currently acknowledges entries and grants leases, so that promoting it holds
// up no write. A valid lease alone does not show that: it outlives the process that granted it.
func (pr *progress) isResponsive() bool {
	n := pr.primary.node
	return !pr.hasFailed() && pr.hasLease(pr.primary.row.Term) &&
		(pr.waitingSince == 0 || n.now.Sub(pr.waitingSince) < n.cfg.HeartbeatInterval)
}

// canLead reports whether the replica is in sync and may become primary soon.
func (pr *progress) canLead() bool {
	isDown := pr.primary.node.m.IsDown(pr.id)
	return pr.inSync() && !isDown && !pr.isDraining() && !pr.needsSnapshot && !pr.hasFailed()
}
