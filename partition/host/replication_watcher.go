package host

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
)

// watcher is notified of the commits in one partition while this node is its primary. Its methods are called under
// lockedCore.mu, so they must neither block nor call the Host.
//
// To miss no change, register the watcher first, and then read the store.
type watcher interface {
	// committed is called for each committed entry, in order and without gaps. The entry is shared: it may be kept,
	// but not changed.
	committed(c replica.CommittedEntry)
	// termEnded is called last, when the term is over or the Host has stopped. Another node may be primary now, so the
	// watcher may miss changes.
	termEnded()
}

// watched holds the watchers by partition. It is the only way in which other parts learn of commits. lockedCore.mu
// guards it.
type watched map[partition.ID]*watchedTerm

// watchedTerm has the watchers of one partition, in one term of this node as primary.
type watchedTerm struct {
	term     partition.Term
	watchers []watcher // only a few, because all waiters for single keys share one
}

// watchLocked registers w for a partition's later commits, unless it is registered. term is the partition's term in
// the caller's map. It fails with partition.ErrNotPrimary, or with partition.ErrUnavailable if this node does not
// serve the partition yet or has stopped.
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

// unwatchLocked stops notifying w of a partition's commits. It is safe to call after watcher.termEnded.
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

func (ws watched) committed(c replica.CommittedEntry) {
	t := ws[c.Partition]
	if t != nil {
		for _, w := range t.watchers {
			w.committed(c)
		}
	}
}

// endOldTerms ends the watches of partitions whose term has changed in m. If m is nil, it ends all watches.
func (ws watched) endOldTerms(m *partition.Map) {
	for p, t := range ws {
		if m != nil && m.Rows[p].Term == t.term {
			continue
		}
		delete(ws, p)
		for _, w := range t.watchers {
			w.termEnded()
		}
	}
}
