package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/latency"
)

// DegradedNodes returns the nodes that are sick or step aside, this one included; nil if there are none.
func (n *Node) DegradedNodes() map[partition.NodeID]health.Reason {
	return n.health.DegradedNodes(n.m, n.now)
}

// BadLinks returns the peers to which this node has a bad link, in ascending order.
func (n *Node) BadLinks() []partition.NodeID { return n.health.BadLinks(n.now) }

// Suspects returns the peers that seem to have failed, in ascending order; nil if there are none. It covers only the
// peers of the map. Those all get path probes, whose responses end a suspicion.
func (n *Node) Suspects(now health.Instant) (suspects []partition.NodeID) {
	n.setTime(now)
	for id, p := range n.peers {
		if p.health.IsSuspect(n.now) && n.m.HasPeer(id) {
			suspects = append(suspects, id)
		}
	}
	slices.Sort(suspects)
	return suspects
}

// Status summarizes the replicas of a node.
type Status struct {
	Serving int // partitions that it serves as primary
	Stalled int // partitions that it is the primary of, and has not served for reportStallAfter
	Damaged int // replicas that are damaged and not being replaced yet
	// Irreparable counts those of them that are the only one in sync.
	Irreparable int
	Intents     int // keys that transactions have locked at its primaries
	// StuckLocks counts those that one transaction has held for a second or more. OldestLock is the oldest of them
	// that blocks reads, or else the oldest.
	StuckLocks int
	OldestLock StuckLock
	// LongestBatch is the longest time that its store has taken for one batch of writes.
	LongestBatch time.Duration
	// DiskDelay and SlowFor are those of its health.Monitor.
	DiskDelay, SlowFor time.Duration
	// LockQueues has the number of requests that wait for each contended key.
	LockQueues map[string]int
	// Acks has how long each follower has taken to acknowledge entries, by its name.
	Acks map[string]latency.Counts
}

// Status returns the current state.
func (n *Node) Status() (s Status) {
	s.LongestBatch = n.health.LongestBatch()
	s.DiskDelay = n.health.DiskDelay()
	s.SlowFor = n.health.SlowFor(n.now)
	s.Intents = n.intents
	s.Acks = n.ackLatencies()
	s.LockQueues = make(map[string]int)

	for _, r := range n.replicas {
		if r != nil && r.damaged {
			s.Damaged++
			if slices.Equal(r.row.InSync, []partition.NodeID{n.cfg.Self}) {
				s.Irreparable++
			}
		}
		if r != nil && r.stalledAt != 0 && n.now.Sub(r.stalledAt) >= reportStallAfter {
			s.Stalled++
		}
		if r != nil && r.primary != nil && r.primary.phase == serving {
			s.Serving++
			r.primary.countStuckLocks(&s)
			r.primary.countLockQueues(&s)
		}
	}
	return s
}

// reportStallAfter is longer than a failover or a handover takes.
const reportStallAfter = 5 * time.Second

// trackStall updates r.stalledAt. A stall outlasts terms, since a primary that cannot recover may keep beginning new ones.
func (r *localReplica) trackStall() {
	isServing := r.primary != nil && r.primary.phase == serving && r.primary.hasLeases()
	if isServing || r.row.Primary != r.node.cfg.Self {
		r.stalledAt = 0
	} else if r.stalledAt == 0 {
		r.stalledAt = r.node.now
	}
}

func (n *Node) ackLatencies() map[string]latency.Counts {
	if n.m == nil {
		return nil
	}

	acks := make(map[string]latency.Counts)
	for _, member := range n.m.Peers {
		p := n.peers[member.ID]
		if p != nil && p.ackedAt != 0 {
			acks[member.Name] = p.ackLatency.Counts()
		}
	}
	return acks
}
