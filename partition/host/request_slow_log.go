package host

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/latency"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/rpc"
)

// traceWaits records, for the slow request log, what each operation older than one tick is waiting for. It samples once
// per tick, like a profiler, so faster operations cost nothing.
func (h *Host) traceWaits() {
	since := time.Now().Add(-tickInterval)
	blocked := h.core.blockedSince(since)
	m := h.Map()

	for _, w := range blocked {
		self, _ := m.Peer(h.cfg.Self)
		awaited, _ := m.Peer(w.Replica)
		cause := latency.Cause{Primary: self.Name, Stage: latency.AtPrimary}
		switch {
		case w.Lock:
			cause.What = latency.Lock
		case w.Replica == h.cfg.Self:
			cause.What = "the disk of " + self.Name
		default:
			cause.What = "the acknowledgement of " + awaited.Name
		}
		latency.Record(w.op.caller.Context, cause, since)
	}
}

// blockedOp is an operation in flight, and what it waits for.
type blockedOp struct {
	replica.Blocker
	op *inflightOp
}

// blocked returns the operations that satisfy isWanted, together with what each is waiting for.
func (ops *inflightOps) blocked(core *replica.Node, isWanted func(*inflightOp) bool) (blocked []blockedOp) {
	partitions := make(map[partition.ID]bool)
	for _, w := range ops.byTicket {
		if isWanted(w) {
			partitions[w.partition] = true
		}
	}

	for p := range partitions {
		core.Blockers(p, func(t replica.Ticket, b replica.Blocker) {
			w := ops.byTicket[t]
			if w != nil && isWanted(w) {
				blocked = append(blocked, blockedOp{b, w})
			}
		})
	}
	return blocked
}

// encodeTraced is like encodeResponse, but includes the request's sampled waits.
func (h *Host) encodeTraced(trace *latency.Trace, req rpc.Call, err error) [][]byte {
	reply := encodeResponse(req, err)
	waits := trace.Waits()
	if len(waits) > 0 {
		reply[0] = rpc.PrependWaits(reply[0], waits)
	}
	return reply
}
