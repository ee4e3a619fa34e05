package host

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
)

// Message receives a message that another node's Host has sent with Net.Send. It takes ownership of body, and does not
// block.
func (h *Host) Message(from partition.NodeID, inc partition.Incarnation, lane partition.Lane, body []byte) {
	current := h.Map()
	if current != nil && !current.IsUpIn(from, inc) { // replica.Node.Receive would drop the message too
		return
	}
	h.router.Met(from, inc)

	m, err := replica.DecodeMessage(body)
	if err != nil {
		h.cfg.Logger.Error("cannot decode a message from a peer", "from", from, "lane", lane, "bytes", len(body), "error", err)
		return
	}

	if m, ok := m.(*replica.Chunk); ok {
		h.admission.add(receivedChunk{from, inc, m, time.Now()})
		return
	}
	if m, ok := m.(*replica.Commits); ok {
		h.learnCommits(from, m)
	}

	h.core.do(func(core *replica.Node, now health.Instant) { core.Receive(from, inc, m, now) })
}

// learnCommits passes a broadcast of commit sequences to the router. The sender may be this node.
func (h *Host) learnCommits(from partition.NodeID, m *replica.Commits) {
	for _, c := range m.Partitions {
		h.router.LearnCommit(from, c.Partition, m.Version, c.Seq)
	}
}

// Refused reports that a peer's address refused a connection, so its process is gone.
func (h *Host) Refused(peer partition.NodeID) {
	h.core.do(func(core *replica.Node, now health.Instant) { core.ReportUnreachable(peer, now) })
}

// Lost reports that a connection to a peer broke, so messages may have been lost.
func (h *Host) Lost(peer partition.NodeID) {
	h.core.do(func(core *replica.Node, now health.Instant) { core.ReportMessageLoss(peer, now) })
}
