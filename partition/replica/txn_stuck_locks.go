package replica

import (
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// A lock lasts for as long as the partition that decides its attempt is unavailable, or its own has too few replicas to
// remove it. This file keeps such a lock from blocking more than it must.

// stuckAfter is the age from which nothing waits for a lock at its primary. Most locks last for milliseconds.
const stuckAfter = time.Second

// isStuck reports whether one intent has held its key for long. The reason does not matter, and a queue whose lock
// passes from one attempt to the next is never stuck, however long it is.
func (l *keyLock) isStuck(now health.Instant) bool { return now.Sub(l.since) >= stuckAfter }

// enqueue has a write or a step wait for the lock on a key, unless that is stuck. A request that is refused waits at the
// node that took it, and so uses up nothing that this primary needs for other keys. A transaction also releases its
// other keys before it retries. Otherwise they would be stuck too, and then the keys of those who wait for them.
func (p *primary) enqueue(key []byte, l *keyLock, q *queuedWrite) error {
	if l.isStuck(p.node.now) {
		return l.blockedError(key)
	}
	l.queue = append(l.queue, q)
	return nil
}

// admitReaders lets reads pass an intent that was released, but cannot be removed. Its write never takes effect: an
// attempt whose release fails is not decided. The next primary learns this again when it finishes the intent.
func (p *primary) admitReaders(key []byte, l *keyLock) {
	l.isReleased = true
	earlier := p.lastResolve(key)
	for _, reader := range l.readers {
		if earlier != 0 {
			p.wait(waiter{seq: earlier, ticket: reader, kind: waitUnchanged})
		} else {
			p.node.out.complete(Completion{Ticket: reader})
		}
	}
	l.readers = nil
}

// blockedError names the lock on a key, for a request that gives up on it.
func (l *keyLock) blockedError(key []byte) error {
	return fmt.Errorf("%w: %.100q is still locked by a transaction that partition %d decides",
		partition.ErrUnavailable, key, l.Attempt.Home)
}

// StuckLock describes a lock for operators.
type StuckLock struct {
	Key         string
	Partition   partition.ID // of the key
	DecidedIn   partition.ID // the partition that decides the lock's transaction
	Age         time.Duration
	BlocksReads bool // it always blocks writes
}

// outranks reports whether operators should rather learn of l than of other.
func (l *StuckLock) outranks(other *StuckLock) bool {
	switch {
	case l.BlocksReads != other.BlocksReads:
		return l.BlocksReads
	case l.Age != other.Age:
		return l.Age > other.Age
	}
	return l.Key < other.Key
}

// countStuckLocks adds the stuck locks of a partition to a Status.
func (p *primary) countStuckLocks(s *Status) {
	for key, l := range p.locks {
		if !l.isStuck(p.node.now) {
			continue
		}
		s.StuckLocks++
		lock := StuckLock{Key: key, Partition: p.id, DecidedIn: l.Attempt.Home, Age: p.node.now.Sub(l.since), BlocksReads: l.blocksReads()}
		if lock.outranks(&s.OldestLock) {
			s.OldestLock = lock
		}
	}
}
