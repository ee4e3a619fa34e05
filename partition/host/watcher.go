package host

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
)

// watcher learns what is committed in one partition while this node is its primary. Its methods are called
// under lockedCore.mu, so they must neither block nor call the Host.
//
// To miss no change, register the watcher first, then read the store. The watcher learns of all later
// commits.
type watcher interface {
	// committed is called for each entry when it is committed, in order and without a gap. The entry is
	// shared. It may be kept, but not changed.
	committed(c replica.CommittedEntry)
	// termEnded is called last: the term is over, or the Host has ended. Another node may be primary now, so
	// there may be changes that the watcher does not learn of.
	termEnded()
}

// watched are the partitions that have watchers. This is the only place where a primary tells others what is
// committed. lockedCore.mu guards it.
type watched map[partition.ID]*watchedTerm

// watchedTerm has the watchers of one partition, in one term of this node as primary.
type watchedTerm struct {
	term     partition.Term
	watchers []watcher // only a few, because all waiters for single keys share one
}

// watchLocked registers w for what is committed in a partition from now on, unless it is registered. term is
// the partition's term in the map that the caller uses. Errors: partition.ErrNotPrimary;
// partition.ErrUnavailable, this node does not serve the partition yet, or the Host has ended.
func (c *lockedCore) watchLocked(p partition.ID, term partition.Term, w watcher) error {
	if c.stopErr != nil {
		return c.stopErr
	}
	t := c.watched[p]
	if t != nil && t.term == term && slices.Contains(t.watchers, w) {
		return nil
	}
	if err := c.node.Watch(p, term); err != nil {
		return err
	}
	if t == nil {
		t = &watchedTerm{term: term}
		c.watched[p] = t
	}
	t.watchers = append(t.watchers, w)
	return nil
}

// unwatchLocked ends watchLocked. It may be called after watcher.ended, too.
func (c *lockedCore) unwatchLocked(p partition.ID, w watcher) {
	t := c.watched[p]
	if t == nil {
		return
	}
	t.watchers = slices.DeleteFunc(t.watchers, func(other watcher) bool { return other == w })
	if len(t.watchers) == 0 {
		delete(c.watched, p)
		c.node.Unwatch(p)
	}
}

// committed passes an entry to the partition's watchers.
func (ws watched) committed(c replica.CommittedEntry) {
	if t := ws[c.Partition]; t != nil {
		for _, w := range t.watchers {
			w.committed(c)
		}
	}
}

// endOldTerms ends the watches of partitions that have another term in m. If m is nil, it ends all.
func (ws watched) endOldTerms(m *partition.Map) {
	for p, t := range ws {
		if m != nil && m.Table[p].Term == t.term {
			continue
		}
		delete(ws, p)
		for _, w := range t.watchers {
			w.termEnded()
		}
	}
}
