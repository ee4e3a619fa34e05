package replica

import (
	"cmp"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
)

// primary is the state of a replica that is primary, for one term. It recovers first (recovery.go):
//
//	recovering ──> serving ──> steppedDown
//	     └────────────────────────^
type primary struct {
	*localReplica
	phase     phase
	termStart health.Instant
	// dropAfter is when all takeover delays run out that this node had when the term began. Until then, a suspect
	// follower may be the former primary and still serve reads. So recovery must not go on without it.
	dropAfter health.Instant

	others []*progress // the other replicas in the row, ascending by ID
	// required are the replicas that must acknowledge every entry and grant a lease: the followers, and learners that
	// are being promoted.
	// Invariant: apart from this node, it includes row.InSync and every proposed set whose outcome is unknown.
	required []*progress
	proposed *proposal // the change whose outcome is unknown, or nil

	// window has the newest entries.
	// Invariant: while serving, window.base.Seq <= log.Commit <= durable <= window.last() == log.Last.Seq.
	window window
	// waiters are the requests that wait for a commit, in any order.
	// Invariant: log.Commit < seq <= log.Last.Seq for each. There are none unless serving.
	waiters []waiter
	// pending has the newest uncommitted entry of each key.
	// Invariant: log.Commit < seq <= log.Last.Seq for each, so the window has that entry.
	pending map[string]partition.Seq
	// dedupe has the operations of the newest entries.
	// Invariant: while serving, dedupe.from + len(dedupe.ops) == log.Last.Seq.
	dedupe  dedupe
	unsent  bool // it is in Node.unsent
	watched bool // see Node.Watch

	// locks has the intents of transactions, by the key that they lock: see txn_intents.go.
	// Invariant: while serving, they are those at the end of the log, committed or not (T2). Otherwise there are none.
	locks map[string]*keyLock
	// resolving has the intents whose removal is in the log, ascending by sequence.
	// Invariant: log.Commit < seq for each.
	resolving []resolvingIntent
	aborted   abortedAttempts // see txn_commit.go
	recent    recentKeys      // see txn_look.go
	stored    storedIntents   // while it recovers

	fetchSentAt       health.Instant
	stepDownSentAt    health.Instant
	broadcastCommit   partition.Seq  // the last commit sequence sent by broadcastCommits
	commitDirtyAt     health.Instant // time of the last entry whose commit persistCommits has yet to persist
	commitPersistedAt health.Instant // when persistCommits last ran for this partition
}

type phase uint8

const (
	recovering phase = iota
	serving
	steppedDown // this node neither reads nor writes in this term again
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

// endTerm discards the primary state, if there is any.
func (r *localReplica) endTerm() {
	p := r.primary
	if p == nil {
		return
	}
	r.primary = nil
	r.node.led.invalidate()
	for _, pr := range p.others {
		pr.stop()
	}
	p.failWaiters()
}

// updateProgress brings others and required in line with the row and the open proposal.
func (p *primary) updateProgress() {
	p.others = slices.Clone(p.others) // a caller may be ranging over the old slice
	former := p.formerToQuery()
	for _, id := range slices.Concat(p.row.InSync, p.row.Target, former) {
		if id != p.node.cfg.Self && p.progress(id) == nil {
			pr := &progress{peer: p.node.peer(id), primary: p}
			p.others = append(p.others, pr)
			pr.probe()
		}
	}
	slices.SortFunc(p.others, func(a, b *progress) int { return cmp.Compare(a.id, b.id) })

	p.others = slices.DeleteFunc(p.others, func(pr *progress) bool {
		mayBeProposed := pr.promoting && p.proposed != nil
		gone := !p.row.HasCopy(pr.id) && !mayBeProposed && !slices.Contains(former, pr.id)
		if gone {
			pr.stop()
		}
		return gone
	})

	p.required = nil
	p.node.led.invalidate()
	for _, pr := range p.others {
		if pr.inSync() {
			pr.promoting = false
			pr.snapshots = 0
		}
		if pr.inSync() || pr.promoting || p.proposed.includes(pr.id) {
			p.required = append(p.required, pr)
		}
	}

	p.advanceCommit()
}

// progress returns the progress of another node's replica, or nil.
func (p *primary) progress(id partition.NodeID) *progress {
	for _, pr := range p.others {
		if pr.id == id {
			return pr
		}
	}
	return nil
}

func (p *primary) receive(from partition.NodeID, m partitionMessage) {
	switch m := m.(type) { // the row need not list the senders of these
	case *Detached:
		p.onDetached(from, m)
		return
	case *Ahead:
		p.onAhead(from, m)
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
	case *NotAhead:
		pr.saidNotAhead = true
		p.advanceRecovery()
	}
}

func (p *primary) tick() {
	n := p.node
	for _, pr := range p.others {
		pr.tick()
	}

	p.dedupeRetention.mark(n.cfg.LogRetention, n.now, p.log.Last.Seq) // there may be no write before the next transfer
	p.aborted.prune(n.Time(n.now))
	p.advanceRecovery()

	if p.proposed != nil && failpoint.On(failpoint.ForgetUnknown) && n.now.Sub(p.proposed.madeAt) > n.cfg.ResendInterval {
		p.proposed = nil
		p.updateProgress()
	}

	mustStepDown := p.phase != steppedDown && (p.isCutOff() || p.isStuckAlone() || p.isTooSlowToHandOver())
	mustAnnounceAgain := p.phase == steppedDown && n.now.Sub(p.stepDownSentAt) >= n.cfg.ResendInterval
	if mustStepDown || mustAnnounceAgain {
		p.stepDown()
	}
	p.reconfigure()
}

// isCutOff reports whether the partition has long been stuck waiting for a change of the map,
// because Raft does not respond or this node may not propose it. Another replica may be better connected.
func (p *primary) isCutOff() bool {
	n := p.node
	if p.proposed != nil && n.hasWaitedForRaft(p.proposed.madeAt) {
		// Any open proposal holds up recovery, and also the next proposal, which would drop a failed follower.
		hasLostFollower := slices.ContainsFunc(p.required, func(pr *progress) bool { return forcesChange(pr.failure()) })
		return p.proposed.forced || p.phase == recovering || hasLostFollower
	}
	return p.isStranded() && n.hasWaitedForRaft(p.blockedSince)
}

// fsyncsPerChange allows for an election, its first entry, one change in the queue and the change itself. Each takes two
// fsyncs at the leader, and then two at a follower.
const fsyncsPerChange = 16

// hasWaitedForRaft reports whether a change of the map has taken longer than slow disks explain. Stepping down would
// otherwise only add changes, which are just as slow.
func (n *Node) hasWaitedForRaft(since health.Instant) bool {
	return n.now.Sub(since) > n.cfg.TakeoverDelay+fsyncsPerChange*n.health.SlowestDisk(n.now)
}

// stopServing gives up the term. Unless a new one begins soon, tick announces that.
func (p *primary) stopServing() {
	if p.phase == serving {
		p.failWaiters()
	}
	p.phase = steppedDown
	p.node.led.invalidate()
	p.stepDownSentAt = p.node.now
}

// stepDown gives up the term and announces it. tick repeats that until there is a new term.
func (p *primary) stepDown() {
	p.stopServing()
	for _, pr := range p.others {
		// A learner that gets a StepDown supports a takeover. One that this node still hears has no reason to.
		if pr.inSync() || !pr.health.IsGranting(p.node.now) {
			p.node.out.send(pr.id, partition.Control, &StepDown{Partition: p.id, Term: p.row.Term})
		}
	}
	if p.isUnfitToLead() || p.isStuckAlone() {
		p.suspectPrimary()
	}
}
