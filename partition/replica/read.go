package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// CheckRead says whether the caller may answer with a value that it has just read from the store. term is the
// partition's term in the map that the caller used before it read. Errors: ErrPending, the key has an open
// write, so the value that was read could vanish: call AwaitRead; partition.ErrNotPrimary, this node is not
// the primary; partition.ErrUnavailable, it does not serve now, or a lease has run out.
//
// This is the only check that a read needs, and it must come after the reading. If the key has no open write
// now, the value that was read is committed. If this node serves the term now, with leases, no other term was
// served in between. A term that began after the reading says nothing about the value. That is why the caller
// passes the term.
func (n *Node) CheckRead(id partition.ID, term partition.Term, key []byte, now health.Instant) error {
	n.setTime(now)
	p, err := n.servingPrimary(id, term)
	if err != nil {
		return err
	}
	return p.checkRead(key)
}

// AwaitRead asks for an Answer for t. It comes with the record that the key's newest open write makes, or
// with ErrRetry. AwaitRead returns ErrRetry if no write is open any more, and CheckRead's errors.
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

// Pending returns the keys with an open write in a partition of which this node is primary, in any order. The
// keys are between from and upto, both included; with an empty upto there is no upper limit.
func (n *Node) Pending(id partition.ID, from, upto []byte) (keys [][]byte) {
	r := n.replica(id)
	if r == nil || r.primary == nil {
		return nil
	}
	for key := range r.primary.pending {
		if key >= string(from) && (len(upto) == 0 || key <= string(upto)) {
			keys = append(keys, []byte(key))
		}
	}
	return keys
}

// checkRead is Node.CheckRead at the primary.
func (p *primary) checkRead(key []byte) error {
	if Failpoint(readWithoutCheck) {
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
