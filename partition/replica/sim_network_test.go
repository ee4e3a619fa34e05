package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// simConn is the connection for one lane between two nodes.
type simConn struct {
	from, to partition.NodeID
	lane     partition.Lane
}

// breakConnections loses all messages in flight, and reports that to the nodes.
func (w *simulation) breakConnections() {
	w.broken++
	for _, n := range w.nodes {
		for _, m := range w.nodes {
			n.input(func(now health.Instant) { n.core.ReportMessageLoss(m.id, now) })
		}
	}
}

// jams reports whether a message is lost in an MTU black hole. A large message blocks its connection, so later messages
// are lost too, until the connection breaks.
func (w *simulation) jams(from *simNode, line simConn, size int) bool {
	if w.now < w.jammed[line] {
		return true
	}
	if size < simLarge || !w.blackholed[[2]partition.NodeID{line.from, line.to}] {
		return false
	}
	w.jammed[line] = w.now + simBreak
	runID := from.runID
	w.after(simBreak, func() {
		if from.runID == runID {
			from.whenAwake(func() { from.input(func(now health.Instant) { from.core.ReportMessageLoss(line.to, now) }) })
		}
	})
	return true
}

// transmit sends a message. It sometimes splits a batch, so that faults affect its partitions independently.
func (w *simulation) transmit(from *simNode, out Outbound) {
	if w.faultsOff || w.rng.IntN(3) > 0 {
		w.deliver(from, out)
		return
	}
	for _, m := range splitBatch(out.Message) {
		w.deliver(from, Outbound{out.To, out.Lane, m})
	}
}

func splitBatch(m Message) (single []Message) {
	switch m := m.(type) {
	case *AppendBatch:
		for _, a := range m.Appends {
			single = append(single, &AppendBatch{[]Append{a}})
		}
	case *AckBatch:
		for _, a := range m.Acks {
			single = append(single, &AckBatch{[]Ack{a}})
		}
	default:
		single = append(single, m)
	}
	return single
}

// deliver schedules the arrival of a message, or loses it.
func (w *simulation) deliver(from *simNode, out Outbound) {
	to := w.node(out.To)
	inc, runID, before := from.inc, to.runID, w.broken
	wire := slices.Concat(EncodeMessage(out.Message)...)
	if w.cuts[[2]partition.NodeID{from.id, out.To}] || !w.faultsOff && w.rng.Float64() < w.faulty.drop ||
		w.jams(from, simConn{from.id, out.To, out.Lane}, len(wire)) {
		return
	}

	delay := time.Duration(50+w.rng.IntN(3000))*time.Microsecond + from.distance + to.distance
	if !w.faultsOff && w.rng.Float64() < w.faulty.slow {
		delay += time.Duration(w.rng.IntN(2000)) * time.Millisecond
	}
	if w.faultsOff { // without faults, a connection delivers in order
		line := simConn{from.id, out.To, out.Lane}
		arrives := max(w.now+delay, w.lastArrival[line]+1, w.held[[2]partition.NodeID{from.id, out.To}])
		if w.rate > 0 {
			arrives = max(w.now, w.lastArrival[line]) + delay + time.Duration(len(wire))*time.Second/time.Duration(w.rate)
		}
		w.lastArrival[line], delay = arrives, arrives-w.now
	}

	deliver := func() {
		if to.runID != runID || w.broken != before {
			return // the receiver has restarted, or the connection has broken
		}
		m, err := DecodeMessage(slices.Clone(wire))
		if err != nil {
			w.oracle.fail("message %T did not survive the wire: %v", out.Message, err)
			return
		}

		if w.oldRelease[from.id] || w.oldRelease[to.id] {
			switch m := m.(type) {
			case *Heartbeat:
				m.Slow, m.BadPath, m.DiskLatency = false, false, 0
			case *LeaseGrant:
				m.Slow, m.BadPath, m.DiskLatency = false, false, 0
			}
		}

		to.whenAwake(func() {
			to.input(func(now health.Instant) { to.core.Receive(from.id, inc, m, now) })
		})
	}

	w.after(delay, deliver)
	if _, ok := out.Message.(*AckBatch); ok && !w.faultsOff && w.rng.Float64() < w.faulty.late {
		late := delay + time.Duration(w.rng.IntN(8000))*time.Millisecond
		w.lastLate = max(w.lastLate, w.now+late)
		w.after(late, deliver)
	}
	if !w.faultsOff && w.rng.Float64() < w.faulty.duplicate {
		w.after(delay+time.Duration(w.rng.IntN(1500))*time.Millisecond, deliver)
	}
}
