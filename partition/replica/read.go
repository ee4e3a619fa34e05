package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
	"pipelinedht/partition/txn"
)

// CheckRead reports whether the caller may return a value that it has just read from the store. term is the partition's
// term in the map that the caller saw before the read. The errors are:
//
//   - ErrPending: the key has an uncommitted write, so the value could vanish. Call AwaitRead.
//   - partition.ErrNotPrimary: this node is not the primary of term.
//   - partition.ErrUnavailable: the primary is not serving, or a lease has expired.
//
// A linearizable read first waits for transaction intents (txn_barrier.go), then reads the store, and then calls
// CheckRead. If the key has no uncommitted write now, the value read is committed. If this node still serves term and
// holds its leases, no other primary has served in between. The caller passes term because a term that began after the
// read proves nothing about the value.
func (n *Node) CheckRead(id partition.ID, term partition.Term, key []byte, now health.Instant) error {
	n.setTime(now)
	n.usedAt = n.now
	p, err := n.servingPrimary(id, term)
	if err != nil {
		return err
	}
	return p.checkRead(key)
}

// AwaitRead waits for the key's newest uncommitted write. The Completion for t carries that write's record once it
// commits, or ErrRetry. AwaitRead itself returns ErrRetry if no write is pending any more, and otherwise fails like
// CheckRead.
func (n *Node) AwaitRead(t Ticket, id partition.ID, term partition.Term, key []byte, now health.Instant) error {
	n.setTime(now)
	p, err := n.servingPrimary(id, term)
	if err != nil {
		return err
	}
	seq, ok := p.pending[string(key)]
	if !ok {
		return ErrRetry
	}
	p.wait(waiter{seq: seq, ticket: t, kind: waitRead})
	return nil
}

// Pending returns the keys in [from, upto] that have an uncommitted write in a partition led by this node, in any
// order. If upto is empty, the range has no upper bound.
func (n *Node) Pending(id partition.ID, from, upto []byte) (keys [][]byte) {
	r := n.replica(id)
	if r == nil || r.primary == nil {
		return nil
	}
	for key := range r.primary.pending {
		if key >= string(from) && (len(upto) == 0 || key <= string(upto)) && (!txn.IsHidden(key) || failpoint.On(failpoint.ListHidden)) {
			keys = append(keys, []byte(key))
		}
	}
	return keys
}

func (p *primary) checkRead(key []byte) error {
	if failpoint.On(failpoint.ReadWithoutCheck) {
		return nil
	}
	if _, ok := p.pending[string(key)]; ok {
		return ErrPending
	}
	if !p.hasLeases() {
		return errNoLease
	}
	return nil
}
