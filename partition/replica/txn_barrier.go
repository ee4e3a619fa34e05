package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// A transaction takes effect when it is decided, in the anchor's partition. Until its intents are resolved, the store
// has old values for their keys. So a read first waits for the intent on its key (T3 in package txn).
//
// This barrier must come before the store is read. CheckRead would be too late:
//
//	the reader reads the old value of b
//	the intent on b is resolved
//	CheckRead finds nothing, and the reader returns a value that was outdated before it started
//
// An intent that is made after the barrier belongs to a transaction that is decided later still, so it does not matter.

// IsClear reports whether no read of a partition has to wait at the barrier. That stays so until the next Prepare, or
// the end of the term. term and the errors are as in CheckRead.
func (n *Node) IsClear(id partition.ID, term partition.Term) (bool, error) {
	p, err := n.servingPrimary(id, term)
	return err == nil && len(p.locks)+len(p.resolving) == 0, err
}

// Locked returns the keys in [from, to) that AwaitIntent may wait for, in any order. An empty to means no upper bound.
// IsClear must have returned no error.
func (n *Node) Locked(id partition.ID, from, to []byte) (keys [][]byte) {
	p := n.replicas[id].primary
	add := func(key string) {
		if isInRange(key, from, to) {
			keys = append(keys, []byte(key))
		}
	}

	for key := range p.locks {
		add(key)
	}
	for _, r := range p.resolving {
		add(string(r.key))
	}
	return keys
}

// AwaitIntent is the barrier for one key. If it returns true, the caller waits for a Completion for t before it reads.
// After ErrRetry it starts over. A stuck lock is an error at once. IsClear must have returned no error.
func (n *Node) AwaitIntent(t Ticket, id partition.ID, key []byte) (waits bool, err error) {
	p := n.replicas[id].primary
	if failpoint.On(failpoint.SkipBarrier) {
		return false, nil
	}

	l := p.locks[string(key)]
	if l != nil && l.blocksReads() {
		if l.isStuck(n.now) {
			return false, l.blockedError(key)
		}
		l.readers = append(l.readers, t)
		return true, nil
	}

	seq := p.lastResolve(key)
	if seq != 0 {
		p.wait(waiter{seq: seq, ticket: t, kind: waitUnchanged})
	}
	return seq != 0, nil
}

// blocksReads reports whether the intent has a write that may have taken effect.
func (l *keyLock) blocksReads() bool { return l.Write.Kind != 0 && !l.isReleased }
