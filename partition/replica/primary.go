package replica

import (
	"cmp"
	"slices"
	"time"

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
	*localCopy
	phase phase
	began health.Instant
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
	waiting []waiter                 // clients' calls, in any order
	pending map[string]partition.Seq // newest entry of each key, while it is not committed
	dedupe  dedupe
	unsent  bool // it is in Node.unsent
	watched bool // see Node.Watch

	fetchSent    health.Instant // when the last Fetch was sent
	stepDownSent health.Instant // when the last StepDown was sent
	commitTold   partition.Seq  // the last commit sequence that was sent to all peers
	unnoted      health.Instant // when the last entry was made that noteCommits has not reported; 0: none
	noted        health.Instant // when noteCommits last reported entries of this partition; 0: not yet
}

type phase uint8

const (
	recovering phase = iota
	serving
	steppedDown // the term is given up, and this node neither reads nor writes in it again
)

// beginPrimary starts the term that the map gives this node.
func (c *localCopy) beginPrimary() {
	n := c.node
	p := &primary{localCopy: c, began: n.now, dropAfter: n.now, pending: make(map[string]partition.Seq)}
	c.primary = p
	for _, id := range without(c.row.InSync, n.cfg.Self) {
		p.dropAfter = max(p.dropAfter, n.peer(id).promiseUntil, n.started.Add(n.cfg.TakeoverDelay))
	}
	p.updateOthers()
	p.recover()
	p.reconfigure()
}

// endPrimary ends the term, if there is one.
func (c *localCopy) endPrimary() {
	p := c.primary
	if p == nil {
		return
	}
	c.primary = nil
	for _, pr := range p.others {
		pr.stop()
	}
	p.failWaiting()
}

// waiter is a client's call that waits for an entry to be committed.
type waiter struct {
	seq     partition.Seq // of the entry
	ticket  Ticket
	kind    waitKind
	outcome partition.Outcome // waitUnchanged
}

type waitKind uint8

const (
	waitWrite     waitKind = iota // for the entry's own outcome
	waitRead                      // for the record that the entry makes
	waitUnchanged                 // for an outcome that depends on the entry and changes nothing
)

// wait registers a call that waits for an entry that is not committed.
func (p *primary) wait(w waiter) { p.waiting = append(p.waiting, w) }

// failWaiting answers all clients that wait for an entry that is not committed. Their outcome is unknown.
func (p *primary) failWaiting() {
	for _, w := range p.waiting {
		err := partition.ErrUnknown
		if w.kind != waitWrite {
			err = ErrRetry
		}
		p.node.out.answer(Response{Ticket: w.ticket, Err: err})
	}
	p.waiting = nil
}

// updateOthers updates others and required for the row and the proposed change.
func (p *primary) updateOthers() {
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
		gone := !p.row.HasCopy(pr.id) && !(pr.counted && p.proposed != nil)
		if gone {
			pr.stop()
		}
		return gone
	})
	p.required = nil
	for _, pr := range p.others {
		if pr.inSync() {
			pr.counted, pr.snapshots = false, 0
		}
		if pr.inSync() || pr.counted || p.proposed.names(pr.id) {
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
func (p *primary) receive(from partition.NodeID, m copyMessage) {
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
	p.forDedupe.note(n.cfg.LogRetention, n.now, p.log.Last.Seq) // before the next transfer there may be no write
	p.recover()
	if p.proposed != nil && Failpoint(forgetUnknown) && n.now.Sub(p.proposed.made) > n.cfg.ResendInterval {
		p.proposed = nil
		p.updateOthers()
	}
	if p.phase != steppedDown && p.isCutOff() || p.phase == steppedDown && n.now.Sub(p.stepDownSent) >= n.cfg.ResendInterval {
		p.stepDown()
	}
	p.reconfigure()
}

// isCutOff reports whether service has waited for a change of the map for Config.TakeoverDelay, because Raft does not
// answer, or this node may not propose it. Perhaps another replica has better connections.
func (p *primary) isCutOff() bool {
	n := p.node
	if p.proposed != nil && n.now.Sub(p.proposed.made) > n.cfg.TakeoverDelay {
		// Any open proposal holds up the recovery, and the next proposal, which would drop a silent replica.
		return p.proposed.forced || p.phase == recovering || slices.ContainsFunc(p.required, (*progress).hasFailed)
	}
	return p.isStranded() && n.now.Sub(p.blockedSince) > n.cfg.TakeoverDelay
}

// recover continues recovery as far as possible now.
func (p *primary) recover() {
	if p.phase != recovering || p.unstored > 0 || p.proposed != nil || p.row.Unclean {
		return
	}
	if p.isUnfit() {
		p.stepDown()
		return
	}
	longest := p.log.Last
	var ahead *progress
	for _, pr := range p.required {
		if pr.state == probing || pr.needsAll {
			return
		}
		if pr.last.Compare(longest) > 0 {
			longest, ahead = pr.last, pr
		}
	}
	if ahead != nil {
		p.fetch(ahead)
		return
	}
	equal := true
	for _, pr := range p.required {
		if pr.last != p.log.Last {
			equal = false
			if pr.state != transferring {
				pr.startTransfer(transfer{whole: true, after: pr.last})
			}
		}
	}
	if equal {
		p.serve()
	}
}

// fetch asks the copy with the longest log for the entries that are missing here.
func (p *primary) fetch(pr *progress) {
	n := p.node
	if p.fetchSent == 0 || n.now.Sub(p.fetchSent) >= n.cfg.ResendInterval {
		p.fetchSent = n.now
		pr.expectAnswer() // without an answer for Config.AckTimeout the copy is dropped
		n.out.send(pr.id, partition.Small, &Fetch{Partition: p.id, Term: p.row.Term, After: p.log.Last})
	}
}

// serve ends recovery.
func (p *primary) serve() {
	p.assertInTerm()
	assert(p.unstored == 0, "a primary has stored its log before it serves")
	p.phase, p.blockedSince = serving, 0
	if p.log.Commit < p.log.Last.Seq {
		p.commitTo(p.log.Last.Seq)
		p.unnoted = p.node.now
	}
	p.window = window{base: p.log.Last}
	p.dedupe = newDedupe(p.log.Last.Seq)
	for _, pr := range p.others {
		if slices.Contains(p.required, pr) {
			assert(pr.last == p.log.Last, "after recovery every in-sync replica has the primary's log")
			pr.goLive(p.log.Last.Seq)
		} else {
			pr.probe()
		}
	}
	p.reconfigure()
}

// stepDown gives up the term and says so, until another copy has taken over, or this one has a new term.
func (p *primary) stepDown() {
	if p.phase == serving {
		p.failWaiting()
	}
	p.phase, p.stepDownSent = steppedDown, p.node.now
	for _, pr := range p.others {
		// A learner that hears of it supports a take-over. One that this node hears has no reason to.
		if pr.inSync() || !pr.health.IsGranting(p.node.now) {
			p.node.out.send(pr.id, partition.Control, &StepDown{Partition: p.id, Term: p.row.Term})
		}
	}
	if p.isUnfit() {
		p.suspectPrimary()
	}
}

// hasLeases reports whether all copies in required have granted a lease that is still valid.
func (p *primary) hasLeases() bool {
	for _, pr := range p.required {
		if !pr.leases(p.row.Term) && !Failpoint(readWithoutLease) {
			return false
		}
	}
	return true
}

// advanceCommit commits the entries that all copies in required have, and answers the clients that waited for
// them.
func (p *primary) advanceCommit() {
	if p.phase != serving {
		return
	}
	p.assertInTerm()
	assert(p.durable <= p.log.Last.Seq, "durable <= last")
	upto := p.durable
	for _, pr := range p.required {
		assert(pr.acked <= pr.sent, "acked <= sent")
		upto = min(upto, pr.acked)
	}
	if upto <= p.log.Commit {
		return
	}
	from := p.log.Commit + 1
	p.commitTo(upto)
	for seq := from; seq <= upto; seq++ {
		e := p.window.at(seq)
		if p.pending[string(e.Key)] == seq {
			delete(p.pending, string(e.Key))
		}
		if p.watched {
			p.node.out.ready.Committed = append(p.node.out.ready.Committed, CommittedEntry{p.id, e})
		}
	}
	p.waiting = slices.DeleteFunc(p.waiting, func(w waiter) bool {
		if w.seq > upto {
			return false
		}
		p.answerCommitted(p.window.at(w.seq), w)
		return true
	})
	p.shrinkWindow()
}

// closed returns a stamp that is below the stamps of all later entries, except imports. Entries that are not
// committed yet count as later, because they may have got their stamps before the map closed its stamp.
func (p *primary) closed() partition.Stamp {
	closed := p.node.m.Stamp
	for seq := p.log.Commit + 1; seq <= p.window.last(); seq++ {
		if e := p.window.at(seq); !e.Import {
			closed = min(closed, e.Stamp-1)
		}
	}
	return closed
}

// noteAfter is the time without writes after which a partition's copies store that everything is committed.
const noteAfter = time.Second

// noteCommits makes all copies store the commit sequence of a partition that gets no more writes. Otherwise
// they learn it with the next entry, which may come days later. After a crash mustStay must know it.
//
// It does so for all partitions together, every second, because each time costs an fsync on each node, for
// which writes must wait.
func (n *Node) noteCommits() {
	if n.now.Sub(n.noted) < noteAfter {
		return
	}
	n.noted = n.now
	for _, c := range n.copies {
		if c != nil && c.primary != nil {
			c.primary.noteCommit()
		}
	}
}

func (p *primary) noteCommit() {
	last := p.log.Last
	if p.unnoted == 0 || p.phase != serving || p.log.Commit < last.Seq || p.node.now.Sub(p.unnoted) < noteAfter {
		return
	}
	p.unnoted, p.noted = 0, p.node.now
	p.write(Write{})
	for _, pr := range p.required {
		p.node.out.sendAppend(pr.id, partition.Small, Append{
			Partition: p.id, Term: p.row.Term, Prev: last, Commit: last.Seq,
		}, 0)
	}
}

// noteAgain repeats what noteCommits has just sent. It may be lost, because a connection has broken.
func (p *primary) noteAgain() {
	if p.noted != 0 && p.node.now.Sub(p.noted) < 2*noteAfter {
		p.unnoted = p.noted
	}
}

// answerCommitted answers a client that waited for an entry.
func (p *primary) answerCommitted(e *partition.Entry, w waiter) {
	a := Response{Ticket: w.ticket}
	switch {
	case w.kind != waitWrite && !p.hasLeases(): // its answer is a read
		a.Err = ErrRetry
	case w.kind == waitRead:
		a.Record = e.State()
	case w.kind == waitUnchanged:
		a.Outcome = w.outcome
		a.Outcome.Commit = p.log.Commit
	case p.row.IsShort(): // the in-sync set has become smaller meanwhile
		a.Err = partition.ErrUnknown
	default:
		a.Outcome = outcomeOf(&e.LogRecord, p.log.Commit)
	}
	p.node.out.answer(a)
}

// duringTransfer is how many times Config.WindowBytes a partition keeps during a transfer. These are the
// entries that are written meanwhile, so that the receiver can continue after the transfer. Config.MaxTransfers
// limits how many partitions do so at a time.
const duringTransfer = 64

// shrinkWindow drops entries that are committed and that every live copy has. Above Config.WindowBytes it
// also drops entries that only learners need.
func (p *primary) shrinkWindow() {
	keep, must, limit := p.log.Commit, p.log.Commit, p.node.cfg.WindowBytes
	for _, pr := range p.others {
		if pr.isReceiving() {
			limit = p.node.cfg.WindowBytes * duringTransfer
		}
		if pr.state == live {
			keep = min(keep, pr.acked)
		} else if pr.isReceiving() {
			keep = min(keep, pr.transfer.endsAt())
		}
	}
	for _, pr := range p.required {
		must = min(must, pr.acked)
	}
	p.window.drop(keep)
	for p.window.bytes > limit && p.window.base.Seq < must {
		p.window.drop(p.window.base.Seq + 1)
	}
}

// sendEntries sends every live copy the entries that it has not got yet.
func (p *primary) sendEntries() {
	p.unsent = false
	if p.primary != p { // the term is over
		return
	}
	var large *AppendBatch // the last large entry, in one message for all copies, so that it is encoded once
	for _, pr := range p.others {
		if pr.state == live {
			pr.sendEntries(&large)
		}
	}
}

// hasEntries says that there are entries to send.
func (p *primary) hasEntries() {
	if !p.unsent {
		p.unsent = true
		p.node.unsent = append(p.node.unsent, p)
	}
}

// window holds the newest entries of a primary: all entries that are not committed, and those that may still
// be sent to another copy.
type window struct {
	base    partition.EntryID // the last entry that was dropped
	entries []partition.Entry // after base, without gaps; shared with messages and writes, so read-only
	bytes   int               // of entries
	garbage int               // bytes of dropped entries that are still in the array of entries
}

// last returns the sequence of the newest entry.
func (w *window) last() partition.Seq { return w.base.Seq + partition.Seq(len(w.entries)) }

// at returns an entry that the window holds.
func (w *window) at(seq partition.Seq) *partition.Entry { return &w.entries[seq-w.base.Seq-1] }

// push adds an entry, and returns it as a list.
func (w *window) push(e partition.Entry) []partition.Entry {
	w.bytes += e.Size()
	w.entries = append(w.entries, e)
	n := len(w.entries)
	return w.entries[n-1 : n : n]
}

// next returns entries after seq that travel in one message, with their size and the ID of the entry before
// them. An entry of at least largeBytes travels alone. Of smaller entries it returns as many as an
// AppendBatch takes.
func (w *window) next(after partition.Seq, largeBytes int) (prev partition.EntryID, entries []partition.Entry, bytes int) {
	prev = w.base
	if after > w.base.Seq {
		prev = w.at(after).ID
	}
	rest := w.entries[after-w.base.Seq:]
	n := 0
	for n < len(rest) && bytes < appendBytes {
		size := rest[n].Size()
		if size >= largeBytes && n > 0 {
			break
		}
		bytes += size
		if n++; size >= largeBytes {
			break
		}
	}
	return prev, rest[:n:n], bytes
}

// maxGarbage is how many bytes of dropped entries may stay in memory. If half of the window is more, that is
// the limit.
const maxGarbage = 64 << 10

// drop drops the entries up to and including upto.
func (w *window) drop(upto partition.Seq) {
	upto = min(upto, w.last())
	if upto <= w.base.Seq {
		return
	}
	n := int(upto - w.base.Seq)
	for i := range w.entries[:n] {
		size := w.entries[i].Size()
		w.bytes, w.garbage = w.bytes-size, w.garbage+size
	}
	w.base, w.entries = w.entries[n-1].ID, w.entries[n:]
	switch {
	case len(w.entries) == 0:
		w.entries, w.garbage = nil, 0 // a slice without elements would still hold the array
	case w.garbage > max(maxGarbage, w.bytes/2):
		w.entries, w.garbage = slices.Clone(w.entries), 0
	}
}
