package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/latency"
)

// UnfitNodes returns the nodes, including this one, that are slow or otherwise unfit to be primary, or nil if there
// are none.
func (n *Node) DegradedNodes() map[partition.NodeID]health.Reason {
	return n.health.UnfitNodes(n.m, n.now)
}

// BadLinks returns the peers to which this node has a bad link, in ascending order.
func (n *Node) BadLinks() []partition.NodeID { return n.health.BadLinks(n.now) }

// Suspects returns the peers that seem to have failed, in ascending order, or nil. It includes only peers in the map,
// because only they receive the path probes that would show their recovery.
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
	Serving int // partitions that the node serves as primary
	Stalled int // partitions that the node leads but has not served for reportStallAfter
	Damaged int // corrupt replicas that are not being replaced yet
	// Irreparable counts the corrupt replicas that are their partition's only in-sync replica.
	Irreparable int
	Intents     int // keys locked by transactions at the node's primaries
	// StuckLocks counts the keys that one transaction has locked for a second or more. OldestLock is the oldest such
	// lock, with priority for locks that block reads.
	StuckLocks int
	OldestLock StuckLock
	// LongestBatch is the longest time that the store has taken for one batch of writes.
	LongestBatch time.Duration
	// DiskDelay is the store's median delay, and SlowFor is how long the node has been slow; see health.Monitor.
	DiskDelay, SlowFor time.Duration
	// LockQueues has the number of requests that wait for each contended key.
	LockQueues map[string]int
	// Acks holds the acknowledgement latencies of each follower, by node name.
	Acks map[string]latency.Counts
}

func (n *Node) Status() (s Status) {
	s.LongestBatch = n.health.LongestBatch()
	s.DiskDelay = n.health.DiskDelay()
	s.SlowFor = n.health.SlowFor(n.now)
	s.Intents = n.intents
	s.Acks = n.ackLatencies()
	s.LockQueues = make(map[string]int)

	for _, r := range n.replicas {
		if r != nil && r.corrupt {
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

// reportStallAfter is how long a partition must be unserved to count as stalled. It exceeds a normal failover or
// handover.
const reportStallAfter = 5 * time.Second

// trackStall records since when this node has been the partition's primary without being able to serve it. A new term
// does not reset that time, since a primary that cannot recover may keep starting new terms.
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
