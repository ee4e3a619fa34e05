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

// This file reads increments from a cut: where its views are, and the records that have changed since an earlier cut.

const (
	// changedKeysBytes is the memory for the keys that one pass over a journal finds. A reader of more makes several.
	changedKeysBytes = 1 << 20
	// maxChangeCursors is how many readers of a cut keep their keys between pages. A backup has at most that many streams.
	maxChangeCursors = 16
)

// cutView is a partition's view in a cut.
type cutView struct {
	replicaView
	// log is the replica's position. Until locate, it is from a moment before the view was opened.
	log partition.Position
}

// cutView opens a view, without reading from disk. The caller closes it.
func (rs *replicas) cutView(p partition.ID) *cutView {
	slot := rs.slot(p)
	if slot == noSlot {
		return new(cutView)
	}
	log, _ := rs.store.Position(slot) // if it fails, so does locate
	return &cutView{replicaView{View: rs.store.View(slot), slot: slot}, log}
}

// locate brings log up to the view. The users' writes in the view must be committed by now, so that the store's position
// shows them. An idle partition then costs no read.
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

// locate returns the last entry in each of some views of a cut. No page of its changes may be read before.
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

	keys     [][]byte // the next ones
	isLoaded bool     // keys has all that are left
}

// next is like replicaView.next. A key that the view does not have is returned as a tombstone.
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

// load finds the next keys.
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

// changeCursors keeps cursors between pages, so that not every page scans the journal. It is only a cache: each request
// says where to go on.
type changeCursors struct {
	mu   sync.Mutex
	idle []*changeCursor // oldest first
}

// take removes and returns the cursor at which a request goes on, or returns a new one.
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
