package storage

import (
	"bytes"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/txn"
)

// ChangeQuery selects the users' keys in [From, To) that have changed after the entry Since. A nil To means no bound.
type ChangeQuery struct {
	Since    partition.EntryID
	From, To []byte
	MaxBytes int // approximate memory limit for the returned keys
}

// ChangedKeys returns the lowest keys that match q in ascending order, and whether there are more. log is the replica's
// position in the view; its LogStart may be out of date.
//
// It returns txn.ErrChangesLost if the journal and the log together do not cover the entries from q.Since to log.Last,
// either because they were trimmed or because q.Since is not in this replica's history.
func (v *View) ChangedKeys(s Slot, log *partition.Position, q ChangeQuery) (keys [][]byte, more bool, err error) {
	found := lowestKeys{query: q}
	err = v.followLog(s, log, q.Since, found.add)
	if err == txn.ErrChangesLost {
		reached := v.followJournal(s, q.Since, found.add)
		err = v.followLog(s, log, reached, found.add)
	}
	if err != nil {
		return nil, false, err
	}
	found.sortAndTruncate()
	return found.keys, found.more, nil
}

// followLog calls f with the user key of each log entry that follows the given entry. It returns txn.ErrChangesLost if
// the log does not contain all of these entries.
func (v *View) followLog(s Slot, log *partition.Position, since partition.EntryID, f func(key []byte)) error {
	id, ok := log.IDAt(since.Seq)
	if !ok || id != since {
		return txn.ErrChangesLost
	}

	reached := since.Seq
	err := v.Log(s, since.Seq, func(r partition.LogRecord) bool {
		if r.ID.Seq != reached+1 {
			return false
		}
		reached++
		if !txn.IsHidden(r.Key) {
			f(r.Key)
		}
		return reached < log.Last.Seq
	})
	if err == nil && reached < log.Last.Seq {
		return txn.ErrChangesLost
	}
	return err
}

// followJournal calls f with the keys that the journal records after the given entry, up to the first gap, and returns
// the last entry covered. An unreadable block counts as a gap.
func (v *View) followJournal(s Slot, since partition.EntryID, f func(key []byte)) (reached partition.EntryID) {
	reached = since
	_ = v.JournalBlocks(s, since.Seq, func(_ partition.Seq, encoded []byte) bool {
		block, ok := decodeJournalBlock(encoded)
		isInside := reached.Term == block.last.Term && reached.Seq > block.after.Seq
		continues := reached == block.after || isInside
		if !ok || !continues {
			return true // keep looking: a later block, copied from another replica, may cover the gap
		}

		for _, change := range block.changes {
			if block.after.Seq+change.offset > reached.Seq {
				f(change.key)
			}
		}
		reached = block.last
		return true
	})
	return reached
}

// sliceHeaderBytes is the memory overhead of each key in a [][]byte.
const sliceHeaderBytes = 24

// lowestKeys collects the lowest keys of an unsorted stream, using at most about twice query.MaxBytes of memory.
type lowestKeys struct {
	query ChangeQuery
	keys  [][]byte
	bytes int
	more  bool // keys were dropped for lack of space, and query.To is now the lowest of them
}

func (l *lowestKeys) add(key []byte) {
	isAbove := l.query.To != nil && bytes.Compare(key, l.query.To) >= 0
	if isAbove || bytes.Compare(key, l.query.From) < 0 {
		return
	}
	l.keys = append(l.keys, bytes.Clone(key))
	l.bytes += len(key) + sliceHeaderBytes
	if l.bytes > 2*l.query.MaxBytes {
		l.sortAndTruncate()
	}
}

func (l *lowestKeys) sortAndTruncate() {
	slices.SortFunc(l.keys, bytes.Compare)
	l.keys = slices.CompactFunc(l.keys, bytes.Equal)

	l.bytes = 0
	for i, key := range l.keys {
		if l.bytes >= l.query.MaxBytes {
			l.more = true
			l.query.To = key
			l.keys = slices.Delete(l.keys, i, len(l.keys))
			return
		}
		l.bytes += len(key) + sliceHeaderBytes
	}
}
