package member

import (
	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/transport"
)

var _ transport.UrgentHandler = handler{}

// IsUrgent reports whether an RPC may exceed the transport's memory budget for requests. That applies to Raft's RPCs,
// which failovers depend on, and to RPCs that unblock other requests, for example by releasing locks.
func (handler) IsUrgent(lane partition.Lane, body []byte) bool {
	return lane == partition.Control || rpc.EndsWait(body)
}
