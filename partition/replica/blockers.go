package replica

import "pipelinedht/partition"

// Blocker describes what a request is waiting for at its primary. Safety does not depend on it.
type Blocker struct {
	Lock    bool             // a transaction has locked the request's key
	Replica partition.NodeID // if not Lock: a node, possibly the primary, that has yet to store the entry
}

// Blockers calls f for each request that waits in a partition.
func (n *Node) Blockers(id partition.ID, f func(Ticket, Blocker)) {
	r := n.replica(id)
	if r == nil || r.primary == nil {
		return
	}

	for _, w := range r.primary.waiters {
		f(w.ticket, Blocker{Replica: r.primary.firstWithout(w.seq)})
	}
	for _, l := range r.primary.locks {
		for _, q := range l.queue {
			f(q.ticket, Blocker{Lock: true})
		}
		for _, reader := range l.readers {
			f(reader, Blocker{Lock: true})
		}
	}
}

// firstWithout returns a node that has not yet stored entry seq and so delays its commit. It checks this node first.
func (p *primary) firstWithout(seq partition.Seq) partition.NodeID {
	for _, pr := range p.required {
		if p.durable >= seq && pr.acked < seq {
			return pr.id
		}
	}
	return p.node.cfg.Self
}

// minLockQueue is the number of waiting requests at which Status reports a lock as contended. A single waiter is common
// and means little.
const minLockQueue = 2

// countLockQueues adds the contended keys of a partition to a Status.
func (p *primary) countLockQueues(s *Status) {
	for key, l := range p.locks {
		waiting := len(l.queue) + len(l.readers)
		if waiting >= minLockQueue {
			s.LockQueues[key] = waiting
		}
	}
}
