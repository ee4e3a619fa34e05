package raftfix

import "sync/atomic"

// heldEntries is a range of indexes that the log must contain. bbolt's keys have no checksums, so a corrupt page can
// make an entry look deleted. The range lets Store report that as ErrCorrupt, where Raft would panic. It changes only
// under Store.writeLock, or in Start.
type heldEntries struct{ atomic.Pointer[indexSpan] }

// indexSpan is an immutable, inclusive range of log indexes. A nil *indexSpan is empty.
type indexSpan struct{ first, last uint64 }

func (s *indexSpan) contains(index uint64) bool {
	return s != nil && s.first <= index && index <= s.last
}

// add records that the log must contain the entries in [first, last]. Call it after storing them.
func (h *heldEntries) add(first, last uint64) {
	if old := h.Load(); old.contains(first - 1) {
		first = old.first
	}
	h.Store(&indexSpan{first, last})
}

// remove stops requiring the entries in [from, to]. Call it before deleting them, so that a concurrent read does not
// report them as lost.
func (h *heldEntries) remove(from, to uint64) {
	old := h.Load()
	if old == nil {
		return
	}

	if from <= old.first {
		h.Store(&indexSpan{max(old.first, to+1), old.last})
	} else {
		h.Store(&indexSpan{old.first, min(old.last, from-1)})
	}
}

// loadHeld initializes Store.held to the entries after the snapshot, all of which Raft needs.
func (s *Store) loadHeld() error {
	meta, _, err := s.snapshot()
	if err != nil {
		return err
	}

	span := indexSpan{first: 1}
	if meta != nil {
		span.first = meta.Index + 1
	}
	span.last, err = s.inner.LastIndex()
	s.held.Store(&span)
	return err
}
