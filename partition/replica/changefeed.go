package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Watch makes Ready.Committed carry the entries that a partition commits from now on, until Unwatch or the end of the
// term. If this node does not serve the partition in term, it fails like CheckRead.
func (n *Node) Watch(id partition.ID, term partition.Term) error {
	p, err := n.servingPrimary(id, term)
	if err != nil {
		return err
	}
	p.watched = true
	return nil
}

func (n *Node) Unwatch(id partition.ID) {
	r := n.replica(id)
	if r != nil && r.primary != nil {
		r.primary.watched = false
	}
}

// ClosedTimestamp returns the position of a partition's log and a closed timestamp, for a changefeed. Every entry after
// log.Commit has a later timestamp, or is an import. term and the errors are as in CheckRead.
func (n *Node) ClosedTimestamp(
	id partition.ID, term partition.Term, now health.Instant,
) (log partition.Position, closed partition.Timestamp, err error) {
	n.setTime(now)
	p, err := n.servingPrimary(id, term)
	switch {
	case err != nil:
		return log, 0, err
	case !p.hasLeases():
		return log, 0, errNoLease
	}
	return p.log, p.closedTimestamp(), nil
}

// closedTimestamp returns a timestamp that is lower than that of every entry still to be committed, except imports.
// This is the map's closed timestamp, lowered if an uncommitted entry was timestamped before the map advanced.
func (p *primary) closedTimestamp() partition.Timestamp {
	closed := p.node.m.Timestamp
	for seq := p.log.Commit + 1; seq <= p.logTail.last(); seq++ {
		e := p.logTail.at(seq)
		if !e.KeepsTimestamp {
			closed = min(closed, e.Timestamp-1)
		}
	}
	return closed
}
