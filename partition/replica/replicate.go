package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// inflight is one message with entries.
type inflight struct {
	last    partition.Seq
	bytes   int // as Entry.Size counts them
	payload int // bytes of keys and values; the message has at least this size
}

// sendEntries sends every live copy the entries that it has not got yet.
func (p *primary) sendEntries() {
	p.unsent = false
	if p.primary != p { // the term is over
		return
	}
	var large *AppendBatch // the last large entry, in one message for all copies, so that it is encoded once
	for _, pr := range p.others {
		if pr.state == replicating {
			pr.sendEntries(&large)
		}
	}
}

// scheduleSend says that there are entries to send.
func (p *primary) scheduleSend() {
	if !p.unsent {
		p.unsent = true
		p.node.unsent = append(p.node.unsent, p)
	}
}

// sendEntries sends a live copy the entries that it has not been sent yet. There is a limit for the entries
// that a node has not acknowledged (Config.MaxInflightBytes), whatever the number of partitions. So the node can
// acknowledge in the time that it takes to store that much, and does not seem silent because of a queue. The
// other entries stay in the windows.
func (pr *progress) sendEntries(large **AppendBatch) {
	p, out := pr.primary, &pr.primary.node.out
	if pr.sent < p.window.base.Seq {
		pr.probe()
		return
	}
	for pr.sent < p.window.last() && pr.canSend() {
		isLarge := p.window.at(pr.sent+1).Size() >= p.node.cfg.LargeEntry
		if !pr.chooseLane(isLarge) {
			return // onAck continues
		}
		prev, entries, bytes := p.window.next(pr.sent, p.node.cfg.LargeEntry)
		m := Append{Partition: p.id, Term: p.row.Term, Prev: prev, Commit: p.log.Commit, Entries: entries}
		pr.sent += partition.Seq(len(entries))
		pr.inflights = append(pr.inflights, inflight{pr.sent, bytes, bytes - len(entries)*partition.EntryOverhead})
		pr.inflightBytes += bytes
		pr.expectResponse()
		if pr.unackedSince == 0 {
			pr.unackedSince, pr.bytesAhead = pr.requestSentAt, 0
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

// chooseLane sets the lane for the copy's next entry. A large entry takes the Bulk lane, and small ones follow
// it there until it is acknowledged. False means that the entry must wait, because earlier entries are still
// on the other lane. It could overtake them, and then the copy would refuse it.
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

// canSend reports whether the copy's node can be sent more entries now. If not, it can be when it has
// acknowledged enough.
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

// freeInflights notes that the messages with entries up to seq were acknowledged, or are lost. It returns the
// largest flight.data of these messages.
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

// onAck notes which entries are durable at the copy.
func (pr *progress) onAck(m *Ack) {
	p, n := pr.primary, pr.primary.node
	switch {
	case pr.state != replicating:
		return
	case m.Gap && (m.Seq < pr.acked || m.Seq > pr.sent): // its state is not what this node thought
		pr.probe()
		return
	case m.Gap:
		if pr.acked >= pr.resendUpTo {
			pr.resend(max(pr.acked, m.Seq))
		}
		return
	}
	acked := max(pr.acked, min(m.Seq, pr.sent))
	if pr.freeInflights(acked) >= n.cfg.ProbeBytes {
		pr.health.OnLargeAck(n.now)
	}
	if acked > pr.acked {
		pr.acked, pr.unackedSince, pr.bytesAhead = acked, n.now, pr.inflightBytes
	}
	pr.ackedAt = n.now
	if pr.waitingSince = n.now; pr.acked >= pr.sent {
		pr.waitingSince, pr.unackedSince = 0, 0
	}
	if len(pr.inflights) == 0 && pr.sent < p.window.last() {
		p.scheduleSend() // entries may wait to switch lanes
	}
	pr.releaseTransfer()
	p.advanceCommit()
	p.shrinkWindow()
	if !pr.inSync() {
		p.reconfigure() // it may have caught up
	}
}

// discardInflights counts all entries as lost that the copy has not acknowledged. Their bytes may still be on the
// line, in front of what is sent next.
func (pr *progress) discardInflights() {
	pr.resendUpTo, pr.bytesAhead = max(pr.resendUpTo, pr.sent), max(pr.bytesAhead, pr.inflightBytes)
	pr.freeInflights(pr.sent)
}

// isOverdue reports whether what was sent since then counts as lost, after patience without an
// acknowledgement. If the node acknowledges other messages meanwhile, this takes up to most, because the node
// may be working through a queue.
func (pr *progress) isOverdue(since health.Instant, timeout, maxTimeout time.Duration) bool {
	now := pr.primary.node.now
	waited := now.Sub(since) - pr.transitTime()
	return waited >= timeout && (now.Sub(pr.ackedAt) >= timeout || waited >= maxTimeout)
}

// transitTime returns how long a slow network may need for what the copy has to acknowledge next. Large values of
// other partitions may be in front. They count even after they have arrived, because the copy's entries had to
// wait for them.
func (pr *progress) transitTime() time.Duration {
	bytes, w := pr.inflightBytes, &pr.primary.window
	if pr.unackedSince != 0 {
		bytes = max(bytes, pr.bytesAhead)
	}
	if pr.acked >= w.base.Seq && pr.acked < w.last() {
		bytes = max(bytes, w.at(pr.acked+1).Size())
	}
	if t := pr.transfer; t != nil {
		bytes += t.unackedBytes()
	}
	return time.Duration(bytes) * time.Second / time.Duration(pr.primary.node.cfg.MinNetworkRate)
}

// resend sends the entries after seq again.
func (pr *progress) resend(seq partition.Seq) {
	pr.discardInflights()
	pr.sent, pr.resentAt = seq, pr.primary.node.now
	pr.primary.scheduleSend()
}
