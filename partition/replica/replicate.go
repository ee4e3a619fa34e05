package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// inflight is an unacknowledged message with entries.
type inflight struct {
	last    partition.Seq
	bytes   int // sum of Entry.Size
	payload int // bytes of keys and values, a lower bound on the message size
	sentAt  health.Instant
}

// sendEntries sends each replicating replica the entries that it has not been sent yet.
func (p *primary) sendEntries() {
	p.unsent = false
	if p.primary != p { // the term is over
		return
	}
	var large *AppendBatch // the last large entry; all replicas share the message, so that it is encoded once
	for _, pr := range p.others {
		if pr.state == replicating {
			pr.sendEntries(&large)
		}
	}
}

// scheduleSend arranges for the primary's unsent entries to go out with the next call of Node.Messages.
func (p *primary) scheduleSend() {
	if !p.unsent {
		p.unsent = true
		p.node.unsent = append(p.node.unsent, p)
	}
}

// sendEntries sends the replica as many new entries as flow control allows. The rest wait in the log tail.
// Config.MaxInflightBytes limits the unacknowledged bytes per peer across all partitions. This bounds the time that the
// peer needs to acknowledge, so a backlog does not make it look failed.
func (pr *progress) sendEntries(large **AppendBatch) {
	p := pr.primary
	out := &p.node.out
	if pr.sent < p.logTail.base.Seq {
		pr.probe()
		return
	}

	for pr.sent < p.logTail.last() && pr.canSend() {
		_, size := p.logTail.unit(pr.sent)
		isLarge := size >= p.node.cfg.LargeEntry
		if !pr.chooseLane(isLarge) {
			return // onAck resumes sending
		}

		prev, entries, bytes := p.logTail.next(pr.sent, p.node.cfg.LargeEntry)
		m := Append{Partition: p.id, Term: p.row.Term, Prev: prev, Commit: p.log.Commit, Entries: entries}
		pr.sent += partition.Seq(len(entries))
		pr.inflights = append(pr.inflights, inflight{pr.sent, bytes, bytes - len(entries)*partition.EntryOverhead, p.node.now})
		pr.inflightBytes += bytes

		pr.expectResponse()
		if pr.unackedSince == 0 {
			pr.unackedSince = pr.requestSentAt
			pr.bytesAhead = 0
		}
		if len(pr.inflights) == 1 {
			pr.bytesAhead = max(pr.bytesAhead, pr.inflightBytes)
		}

		if !isLarge {
			out.sendAppend(pr.id, pr.lane, m, bytes)
			continue
		}
		pr.lastLarge = pr.sent
		if *large == nil || (*large).Appends[0].Prev != prev {
			*large = &AppendBatch{Appends: []Append{m}}
		}
		out.sendLarge(pr.id, *large)
	}
}

// chooseLane selects the lane (connection) for the next entry. A large entry uses the Bulk lane, and so do later
// entries until it is acknowledged. chooseLane returns false if entries are still in flight on the other lane: the next
// entry could overtake them, and the replica would reject it.
func (pr *progress) chooseLane(isLarge bool) bool {
	lane := partition.Small
	if isLarge || pr.acked < pr.lastLarge {
		lane = partition.Bulk
	}
	if lane != pr.lane && len(pr.inflights) > 0 {
		return false
	}
	pr.lane = lane
	return true
}

// canSend reports whether the peer is below Config.MaxInflightBytes. If it is not, freeInflights resumes sending later.
func (pr *progress) canSend() bool {
	if pr.inflightBytes < pr.primary.node.cfg.MaxInflightBytes {
		return true
	}
	if !pr.isThrottled {
		pr.isThrottled = true
		pr.throttled = append(pr.throttled, pr)
	}
	return false
}

// freeInflights frees the messages with entries up to seq, which are acknowledged or lost. It returns the largest
// payload among them.
func (pr *progress) freeInflights(seq partition.Seq) (largest int) {
	for len(pr.inflights) > 0 && pr.inflights[0].last <= seq {
		largest = max(largest, pr.inflights[0].payload)
		pr.inflightBytes -= pr.inflights[0].bytes
		pr.inflights = pr.inflights[1:]
	}

	if len(pr.throttled) == 0 || pr.inflightBytes >= pr.primary.node.cfg.MaxInflightBytes {
		return largest
	}
	for _, b := range pr.throttled {
		b.isThrottled = false
		b.primary.scheduleSend()
	}
	pr.throttled = nil
	return largest
}

// onAck records a replica's acknowledgement and advances the commit sequence. If the replica reports a gap, it resends
// entries or probes the replica.
func (pr *progress) onAck(m *Ack) {
	p := pr.primary
	n := p.node
	switch {
	case pr.state != replicating:
		return
	case m.Gap && (m.Seq < pr.acked || m.Seq > pr.sent): // the replica's log does not end where expected
		pr.probe()
		return
	case m.Gap:
		if pr.acked >= pr.resendUpTo {
			pr.resend(max(pr.acked, m.Seq))
		}
		return
	}

	acked := max(pr.acked, min(m.Seq, pr.sent))
	if acked > pr.acked && len(pr.inflights) > 0 && pr.unackedSince != 0 {
		sentAt := min(pr.inflights[0].sentAt, pr.unackedSince) // measure from the first send, not a resend
		pr.ackLatency.Observe(n.now.Sub(sentAt))
	}

	if pr.freeInflights(acked) >= n.cfg.ProbeBytes {
		pr.health.OnLargeAck(n.now)
	}
	if acked > pr.acked {
		pr.acked = acked
		pr.unackedSince = n.now
		pr.bytesAhead = pr.inflightBytes
	}

	pr.ackedAt = n.now
	pr.waitingSince = n.now
	if pr.acked >= pr.sent {
		pr.waitingSince = 0
		pr.unackedSince = 0
	}

	if len(pr.inflights) == 0 && pr.sent < p.logTail.last() {
		p.scheduleSend() // entries may be waiting to switch lanes
	}
	pr.releaseTransfer()
	p.advanceCommit()
	p.shrinkLogTail()
	if !pr.inSync() {
		p.reconfigure() // the learner may have caught up
	}
}

// discardInflights treats all unacknowledged entries as lost. Their bytes may still be on the wire, ahead of what is
// sent next.
func (pr *progress) discardInflights() {
	pr.resendUpTo = max(pr.resendUpTo, pr.sent)
	pr.bytesAhead = max(pr.bytesAhead, pr.inflightBytes)
	pr.freeInflights(pr.sent)
}

// isOverdue reports whether a message with the given send time should be considered lost, which is the case after
// timeout plus the transit time. A peer that is acknowledging other messages may just have a backlog, so it gets up to
// maxTimeout.
func (pr *progress) isOverdue(since health.Instant, timeout, maxTimeout time.Duration) bool {
	now := pr.primary.node.now
	waited := now.Sub(since) - pr.transitTime()
	return waited >= timeout && (now.Sub(pr.ackedAt) >= timeout || waited >= maxTimeout)
}

// transitTime returns how long a slow network may take to deliver the data that the replica must acknowledge next.
// Other partitions' bytes that were queued ahead count too, even after they have arrived, because they delayed this
// replica's entries.
func (pr *progress) transitTime() time.Duration {
	bytes := pr.inflightBytes
	w := &pr.primary.logTail
	if pr.unackedSince != 0 {
		bytes = max(bytes, pr.bytesAhead)
	}
	if pr.acked >= w.base.Seq && pr.acked < w.last() {
		bytes = max(bytes, w.at(pr.acked+1).Size())
	}
	if pr.transfer != nil {
		bytes += pr.transfer.unackedBytes()
	}

	return time.Duration(bytes) * time.Second / time.Duration(pr.primary.node.cfg.MinNetworkRate)
}

// resend rewinds to seq, so that the entries after it are sent again.
func (pr *progress) resend(seq partition.Seq) {
	pr.discardInflights()
	pr.sent = seq
	pr.resentAt = pr.primary.node.now
	pr.primary.scheduleSend()
}
