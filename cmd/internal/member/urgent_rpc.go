package member

import (
	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/transport"
)

var _ transport.UrgentHandler = handler{}

// IsUrgent reports whether an RPC may use the transport's reserve when too many requests are in flight. That applies to
// Raft's RPCs, which failovers depend on, and to RPCs that release locks.
func (handler) IsUrgent(lane partition.Lane, body []byte) bool {
	return lane == partition.Control || rpc.EndsWait(body)
}
