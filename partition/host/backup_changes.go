package host

import (
	"bytes"
	"math"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

// This file serves incremental backups from a cut (a transactionally consistent set of views). It finds each view's log
// position, and reads the records that have changed since an earlier cut.

const (
	// changedKeysBytes limits the memory for the keys collected in one pass over a journal. More keys require more
	// passes.
	changedKeysBytes = 1 << 20
	// maxChangeCursors is the number of cursors that a cut caches between pages. A backup has at most that many
	// streams.
	maxChangeCursors = 16
)

type cutView struct {
	replicaView
	// log is the replica's log position. Until locate is called, it may be slightly older than the view.
	log partition.Position
}

// cutView opens a view, without reading from disk. The caller closes it.
func (rs *replicas) cutView(p partition.ID) *cutView {
	slot := rs.slot(p)
	if slot == noSlot {
		return new(cutView)
	}
	log, _ := rs.store.Position(slot) // locate reports any error
	return &cutView{replicaView{View: rs.store.View(slot), slot: slot}, log}
}

// locate sets v.log to the view's exact log position. It reads the view only if the store's cached position has moved
// since v.log was set. Call it only after the view's user writes have committed, because the cached position may not
// include them earlier.
func (v *cutView) locate(store *storage.Store) error {
	if v.slot == noSlot {
		return nil
	}
	now, err := store.Position(v.slot)
	if err != nil || now.Last == v.log.Last {
		return err
	}
	v.log, err = v.Position(v.slot)
	return err
}

// locate stores the last log entry of each requested partition's view in req.Last. It must be called before any changes
// are read from the cut.
func (cs *cuts) locate(req *rpc.CutStep) error {
	c, _ := cs.use(req.Cut)
	if c == nil {
		return errCutTooLate
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range req.Partitions {
		view, ok := c.views[p]
		if !ok {
			return errCutTooLate
		}
		if err := view.locate(cs.replicas.store); err != nil {
			return cs.replicas.failRead(p, view.slot, err)
		}
		req.Last = append(req.Last, view.log.Last)
	}
	return nil
}

// changeCursor reads the records of a view that have changed, in key order.
type changeCursor struct {
	view   *cutView
	since  partition.EntryID
	prefix []byte
	after  []byte // the last key read

	keys     [][]byte // changed keys that are loaded but not yet read
	isLoaded bool     // keys holds all remaining changed keys
}

// next returns the next changed records in key order, until fits rejects one (see replicaView.next). A deleted key is
// returned as a tombstone. last means that no more records follow.
func (c *changeCursor) next(fits func(size, value int) bool) (states []partition.KeyState, last bool, err error) {
	if len(c.keys) == 0 {
		if err := c.load(); err != nil {
			return nil, false, err
		}
	}

	size := 0
	var prefetch prefetcher
	for len(c.keys) > 0 {
		prefetch.step(len(c.keys), func(ahead int) { c.view.warm(c.keys[ahead]) })
		state, err := c.view.state(c.keys[0], 0)
		if err != nil || !fits(size, len(state.Value)+state.LeftOut) {
			return states, false, err
		}
		if state.LeftOut != 0 {
			state, err = c.view.state(state.Key, math.MaxInt)
			if err != nil {
				return nil, false, err
			}
		}

		state.Tombstone = state.Tombstone || !state.Found
		states = append(states, state)
		size += stateSize(&state)
		c.after = state.Key
		c.keys = c.keys[1:]
	}
	return states, c.isLoaded, nil
}

// load fills c.keys with the next changed keys, from the journal and the log.
func (c *changeCursor) load() error {
	if c.view.slot == noSlot {
		return txn.ErrChangesLost
	}

	wanted := partition.Listing{Prefix: c.prefix}
	from, _ := wanted.Start(c.after)
	query := storage.ChangeQuery{Since: c.since, From: from, To: wanted.End(), MaxBytes: changedKeysBytes}
	if failpoint.On(failpoint.SkipJournal) {
		query.Since, _ = c.view.log.IDAt(max(c.since.Seq, c.view.log.LogStart-1))
	}

	keys, more, err := c.view.ChangedKeys(c.view.slot, &c.view.log, query)
	c.keys = keys
	c.isLoaded = !more
	return err
}

// changeCursors caches cursors between pages, so that the journal is not scanned for every page. Losing a cursor is
// harmless, because each request says where to resume.
type changeCursors struct {
	mu   sync.Mutex
	idle []*changeCursor // oldest first
}

// take removes and returns the cached cursor at the request's position, or returns a new cursor.
func (cs *changeCursors) take(view *cutView, req *rpc.CutPage) *changeCursor {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	for i, c := range cs.idle {
		if c.view == view && c.since == req.Since && bytes.Equal(c.prefix, req.Prefix) && bytes.Equal(c.after, req.After) {
			cs.idle = slices.Delete(cs.idle, i, i+1)
			return c
		}
	}
	return &changeCursor{view: view, since: req.Since, prefix: bytes.Clone(req.Prefix), after: bytes.Clone(req.After)}
}

func (cs *changeCursors) put(c *changeCursor) {
	cs.mu.Lock()
	defer cs.mu.Unlock()
	if len(cs.idle) == maxChangeCursors {
		cs.idle = slices.Delete(cs.idle, 0, 1)
	}
	cs.idle = append(cs.idle, c)
}

// readChanges reads the next changed records of a view into req.
func (cs *cuts) readChanges(c *cut, view *cutView, req *rpc.CutPage) (last bool, err error) {
	cursor := c.cursors.take(view, req)
	states, last, err := cursor.next(beginPage(&req.SnapshotPage))
	if err == txn.ErrChangesLost {
		req.ChangesLost = true
		return true, nil
	}
	if err != nil {
		return false, err
	}

	if !last {
		c.cursors.put(cursor)
	}

	withDeletes := !failpoint.On(failpoint.OmitDeletes)
	size, err := cs.snapshots.fillPage(&req.SnapshotPage, states, withDeletes)
	cs.snapshots.pacer.charge(size, incrementWork)
	return last, err
}
