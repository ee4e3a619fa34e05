package replica

import (
	"slices"

	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/txn"
)

// A transaction normally takes its keys in descending order, and decides at the lowest. If it decides at a hot key
// instead (a moved anchor), its Decide may wait while it holds lower keys. This file has the two rules by which a key's
// queue copes with that. Package txn has the argument.

func (q *queuedWrite) holdsLocks() bool { return q.step != nil && q.step.HoldsLocks }

// overtakes reports whether q is a Decide that keeps other keys locked while it waits. It takes no lock itself, so the
// next Resolve serves both q and the oldest Prepare (T1).
func (q *queuedWrite) overtakes() bool { return q.holdsLocks() && q.step.Kind == txn.Decide }

// placeInQueue returns the index at which q joins the queue of l.
func (p *primary) placeInQueue(l *keyLock, q *queuedWrite) int {
	place := len(l.queue)
	if q.overtakes() && p.node.m.Level >= txn.MoveLevel {
		for place > 0 && !l.queue[place-1].overtakes() {
			place--
		}
	}
	return place
}

// yieldTo asks for the attempt that holds l to be finished, if key is lower than its anchor and a waiting step holds
// other locks. The attempt's Decide may be waiting for one of those (T7). The request is made once. If it fails, the
// lock becomes stuck, which also ends the wait.
func (p *primary) yieldTo(waiting []*queuedWrite, key []byte, l *keyLock) {
	if !l.Yields || l.isYielding || !slices.ContainsFunc(waiting, (*queuedWrite).holdsLocks) || failpoint.On(failpoint.NeverYield) {
		return
	}
	l.isYielding = true
	ready := &p.node.out.ready
	ready.Yielding = append(ready.Yielding, OverdueIntent{Attempt: l.Attempt, Keys: [][]byte{key}})
}
