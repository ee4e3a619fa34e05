package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
)

// The read barrier
//
// A transaction takes effect at its commit point, but the store keeps the old values until the transaction's intents
// (locks with pending writes) are resolved. A read must therefore wait for the intent on its key (T3 in package txn).
//
// The wait must come before the store is read. Checking afterwards, in CheckRead, would allow this:
//
//	the reader reads the old value of b
//	the intent on b is resolved
//	CheckRead finds no intent, and the reader returns a value that was stale before the read began
//
// An intent created after the barrier can be ignored, because its transaction commits after the read began.

// IsClear reports whether a partition has no intents that a read would have to wait for. A true result holds until the
// next Prepare or the end of the term. term and the errors are as in CheckRead.
func (n *Node) IsClear(id partition.ID, term partition.Term) (bool, error) {
	p, err := n.servingPrimary(id, term)
	return err == nil && len(p.locks)+len(p.resolving) == 0, err
}

// Locked returns the keys in [from, to) whose reads may have to wait for a transaction's lock, in any order. An empty
// upper bound means no limit. Call it only after IsClear has returned no error for the partition.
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

// AwaitIntent checks whether a read of key must wait for a transaction's intent. If it returns true, the caller waits
// for the Completion for t before reading, and starts over on ErrRetry. It fails immediately if the lock is stuck.
// IsClear must have returned no error.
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
