package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// DegradedNodes returns the nodes with a slow disk or network, this one included; nil if there are none.
func (n *Node) DegradedNodes() map[partition.NodeID]health.Reason {
	return n.health.DegradedNodes(n.m, n.now)
}

// Status summarizes the replicas of a node.
type Status struct {
	Serving int // partitions that it serves as primary
	Damaged int // replicas that are damaged and not being replaced yet
	Intents int // keys that transactions have locked at its primaries
	// LongestBatch is the longest time that its store has taken for one batch of writes.
	LongestBatch time.Duration
}

// Status returns the current state.
func (n *Node) Status() (s Status) {
	s.LongestBatch, s.Intents = n.health.LongestBatch(), n.intents
	for _, r := range n.replicas {
		if r != nil && r.damaged {
			s.Damaged++
		}
		if r != nil && r.primary != nil && r.primary.phase == serving {
			s.Serving++
		}
	}
	return s
}
