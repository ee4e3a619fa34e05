package replica

import "pipelinedht/partition"

// Blocker is what a request waits for at its primary. Safety does not depend on it.
type Blocker struct {
	Lock    bool             // a transaction has locked its key
	Replica partition.NodeID // otherwise this node has yet to store an entry; it may be the primary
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

// firstWithout returns a replica that keeps an entry from being committed: this node, or else a follower.
func (p *primary) firstWithout(seq partition.Seq) partition.NodeID {
	for _, pr := range p.required {
		if p.durable >= seq && pr.acked < seq {
			return pr.id
		}
	}
	return p.node.cfg.Self
}

// minLockQueue is how many requests must wait for a lock to be reported. One does so by chance.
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
