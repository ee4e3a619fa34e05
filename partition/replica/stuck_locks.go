package replica

import (
	"fmt"

	"pipelinedht/partition/txn"
)

// A lock lasts for as long as the partition that decides its attempt is unavailable, or its own has too few replicas to
// remove it. This file keeps such a lock from blocking more than it must.

// isStuck reports whether the partition that decides a lock's attempt seems unavailable. A wrong guess costs a retry.
func (n *Node) isStuck(l *keyLock) bool {
	if l.Attempt.Cluster != n.m.Cluster || int(l.Attempt.Home) >= len(n.m.Table) {
		return false
	}
	home := &n.m.Table[l.Attempt.Home]
	if home.IsShort() {
		return true
	}
	return home.Primary != n.cfg.Self && n.peer(home.Primary).health.IsSuspect(n.now)
}

// mayHoldLocks reports whether the attempt of a step may have intents. Only a write of a single key surely has none.
func mayHoldLocks(s *txn.Step) bool {
	return s.Kind == txn.Prepare || len(s.Receipt.Partitions) > 0 || !s.Line.Writes()
}

// enqueueStep has a step wait for a lock. If that is stuck, the step fails instead, so that its coordinator releases
// its other keys before it retries. Otherwise they would be stuck too, and then the keys of those who wait for them.
func (p *primary) enqueueStep(l *keyLock, q *queuedWrite) error {
	if mayHoldLocks(q.step) && p.node.isStuck(l) {
		return l.blockedError(q.step.Line.Op.Key)
	}
	l.queue = append(l.queue, q)
	return nil
}

// admitReaders lets reads pass an intent that was released, but cannot be removed. Its write never takes effect: an
// attempt whose release fails is not decided. The next primary learns this again when it settles the intent.
func (p *primary) admitReaders(key []byte, l *keyLock) {
	l.isReleased = true
	earlier := p.lastResolve(key)
	for _, reader := range l.readers {
		if earlier != 0 {
			p.wait(waiter{seq: earlier, ticket: reader, kind: waitUnchanged})
		} else {
			p.node.out.respond(Response{Ticket: reader})
		}
	}
	l.readers = nil
}

// blockedError names the lock on a key, for a request that gives up on it.
func (l *keyLock) blockedError(key []byte) error {
	return fmt.Errorf("%w: the lock on %.100q waits for partition %d", errStillLocked, key, l.Attempt.Home)
}
