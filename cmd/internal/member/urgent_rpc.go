package member

import (
	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/transport"
)

var _ transport.UrgentHandler = handler{}

// IsUrgent admits Raft's RPCs, which a failover waits for, and whatever frees a lock.
func (handler) IsUrgent(lane partition.Lane, body []byte) bool {
	return lane == partition.Control || rpc.EndsWait(body)
}
