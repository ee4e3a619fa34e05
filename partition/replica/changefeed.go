package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Watch makes Ready return every entry that is committed in a partition from now on, until Unwatch or the end
// of the term. Its errors are the errors of CheckRead for a partition that is not served.
func (n *Node) Watch(id partition.ID, term partition.Term) error {
	p, err := n.servingPrimary(id, term)
	if err != nil {
		return err
	}
	p.watched = true
	return nil
}

// Unwatch ends Watch.
func (n *Node) Unwatch(id partition.ID) {
	if r := n.replica(id); r != nil && r.primary != nil {
		r.primary.watched = false
	}
}

// Closed returns the state of a partition's log, for a feed, and a closed stamp. Every entry after log.Commit
// has a later stamp, or is an import. term and errors are as in CheckRead.
func (n *Node) Closed(
	id partition.ID, term partition.Term, now health.Instant,
) (log partition.Position, closed partition.Stamp, err error) {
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

// closedTimestamp returns a stamp that is below the stamps of all later entries, except imports. Entries that are not
// committed yet count as later, because they may have got their stamps before the map closed its stamp.
func (p *primary) closedTimestamp() partition.Stamp {
	closed := p.node.m.Stamp
	for seq := p.log.Commit + 1; seq <= p.window.last(); seq++ {
		if e := p.window.at(seq); !e.Import {
			closed = min(closed, e.Stamp-1)
		}
	}
	return closed
}
