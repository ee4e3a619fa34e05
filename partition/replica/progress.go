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
// A replica needs no transfer if the window has all entries that it lacks. From any state it goes back to probing when
// a message may have been lost or does not fit.
type progress struct {
	*peer   // shared with the node's replicas of other partitions
	primary *primary
	state   progressState

	// promoting marks a learner that is about to join the in-sync set, and is therefore required already.
	// Invariant: it is never set for a replica that is in sync.
	promoting bool

	// saidNotAhead marks a detached replica that has answered the Query with NotAhead: it has no committed entry that
	// the primary lacks. It sends no Report, so recovery must not wait for one (see rollback.go).
	saidNotAhead bool

	// The last Query, and the Report for it. A transfer also advances last.
	queryNumber   uint64
	last          partition.EntryID
	needsSnapshot bool
	common        partition.EntryID
	keys          [][]byte

	// transfer is the transfer to the replica. A finished one keeps its slot among Config.MaxTransfers, and with it
	// the larger window, until the replica has been sent what was written meanwhile.
	// Invariant: it is not nil while transferring, and nil while probing.
	transfer  *transfer
	snapshots int // started since it was last in sync
	// A damaged primary whose transfer has failed starts no other before retryAt.
	retryAt health.Instant
	backoff time.Duration

	// acked is the sequence up to which entries are durable at the replica. While replicating it only rises. The commit
	// sequence never advances beyond that of a required replica.
	// Invariant: acked <= sent.
	acked partition.Seq
	// sent is the sequence up to which entries were sent, while replicating. A resend takes it back.
	// Invariant: sent <= primary.log.Last.Seq.
	sent      partition.Seq
	lastLarge partition.Seq // the last large entry that was sent
	// resendUpTo is the last entry that must be resent. Until it is acknowledged, the primary ignores gaps, because
	// older messages cause them.
	resendUpTo partition.Seq
	// inflights are the unacknowledged messages with entries.
	// Invariant: all of them travel on lane, so none overtakes another. There are none unless replicating.
	inflights   []inflight
	lane        partition.Lane
	isThrottled bool // it is in peer.throttled

	requestSentAt health.Instant // when the last message was sent that needs a response
	waitingSince  health.Instant // since when a response is outstanding; zero if none is
	resentAt      health.Instant // replicating: when entries were last resent
	// unackedSince is zero if all entries are acknowledged. Unlike waitingSince it survives a broken connection,
	// because a replica that responds to every Query may still receive no entry.
	unackedSince health.Instant
	// bytesAhead is how many bytes may delay the next Ack. It starts as the bytes in flight to the peer when the wait
	// began. Unlike peer.inflightBytes, it does not fall during the wait.
	bytesAhead int
}

type progressState uint8

const (
	probing      progressState = iota // the primary waits for its Report
	reported                          // the Report is in; it waits for the end of recovery, or for catchUp
	transferring                      // a transfer to it is running or queued
	replicating                       // it is sent each entry at once
)

func (pr *progress) inSync() bool { return slices.Contains(pr.primary.row.InSync, pr.id) }

// stop cancels the transfer and forgets the entries in flight.
func (pr *progress) stop() {
	pr.stopTransfer()
	pr.discardInflights()
	pr.state = probing
}

// probeLater goes back to probing, and leaves the Query to tick, after Config.ResendInterval. Completions to earlier
// messages no longer count.
func (pr *progress) probeLater() {
	n := pr.primary.node
	pr.stop()
	n.transfers.lastNumber++
	pr.queryNumber = n.transfers.lastNumber
	pr.lastLarge = 0
	pr.requestSentAt = n.now
	pr.waitingSince = 0
}

// probe goes back to probing, and sends the Query at once.
func (pr *progress) probe() {
	pr.probeLater()
	pr.sendQuery()
}

// probeReplicas probes the peer's replicas that may have missed a message: after a restart, all of them.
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

// sendQuery requests a Report. A learner is queried only once the primary has every entry that was ever committed (see
// holdForRescue), or if recovery cannot finish without it.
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
		pr.onDamaged(m.Last)
		return
	case m.Number == 0 && (p.phase != recovering || !pr.inSync()):
		beingReplaced := pr.state == transferring && pr.transfer.snapshot
		isNewlyDamaged := m.NeedsSnapshot && !beingReplaced
		if pr.state == probing || isNewlyDamaged {
			pr.probe() // it lacked this map at the last Query, or is damaged
		}
		return
	case pr.state != probing || isForOtherQuery:
		return
	case pr.inSync() && p.isRolledBack(m.Last):
		// The replica had these entries, so its disk was rolled back.
		pr.onDamaged(m.Last)
		return
	case pr.inSync() && p.log.Last.Seq < m.Commit: // this node's disk was rolled back
		p.damaged = true
	}

	if !pr.hasLease(p.row.Term) && n.now.Sub(pr.health.LastHeartbeat()) >= n.cfg.HeartbeatInterval/5 {
		pr.sendHeartbeat() // it has just started; get its lease without waiting for the next interval
	}
	pr.continueFrom(m)
}

// isRolledBack reports whether an in-sync log that ends at last is from an old disk. It lacks a committed entry, or ends
// with one that a later term has replaced. For the same at the primary, see onFetch.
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

// isSpare reports whether the replica is a learner that catches up during the recovery of a blocked primary. It gets
// the primary's log, which has every acknowledged write. Once a proposal includes it, it must stay complete.
func (pr *progress) isSpare() bool {
	p := pr.primary
	return p.phase == recovering && p.isBlocked() && !pr.inSync() && !p.proposed.includes(pr.id)
}

// matchesPrimary reports whether the replica has reported the same log and data as the primary's.
func (pr *progress) matchesPrimary() bool {
	return pr.state == reported && !pr.needsSnapshot && len(pr.keys) == 0 &&
		pr.common == pr.last && pr.last == pr.primary.log.Last
}

// catchUp decides from a learner's Report how to bring it up to date:
//
//   - by plain replication, if the window has all that it lacks;
//   - by a snapshot, if none of it is usable, or the log no longer reaches back to the last common entry;
//   - otherwise by a delta: the keys that have changed since that entry.
func (pr *progress) catchUp() {
	p := pr.primary
	switch {
	case pr.isFullLearner(): // it gets nothing until it has space
	case p.node.now < pr.retryAt:
	case pr.needsSnapshot && p.proposed.includes(pr.id): // if the proposal succeeds, it is dropped first
	case pr.needsSnapshot && p.durable < pr.resendUpTo:
		// Acks from before the damage may still arrive. They hold again only if the snapshot has those entries.
	case pr.needsSnapshot:
		pr.startTransfer(transfer{snapshot: true})
	case pr.common != pr.last && len(pr.keys) == 0:
		// The replica thought that it was in sync, or does not know which keys it has changed.
		pr.probeLater()
	case p.phase == recovering && pr.matchesPrimary():
		p.reconfigure()
	case p.phase == serving && pr.common == pr.last && len(pr.keys) == 0 && pr.common.Seq >= p.window.base.Seq:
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

// isFullLearner reports whether the replica must be sent nothing: its disk is full, and no write waits for it.
func (pr *progress) isFullLearner() bool {
	return pr.health.IsFull() && !slices.Contains(pr.primary.required, pr)
}

// tick resends messages that may have been lost. It resends no entries to a suspect peer. Otherwise the whole window
// would be encoded twice a second for nobody.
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
			pr.bytesAhead = max(pr.bytesAhead, pr.inflightBytes) // nothing arrives, so later bytes may be in the way, too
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
	isDown := pr.primary.node.m.IsSilent(pr.id)
	return pr.inSync() && !isDown && !pr.isDraining() && !pr.needsSnapshot && !pr.hasFailed()
}
