package storage

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// positionCache caches the position of each replica, so that a write need not read the replica's log. A position is
// loaded on first use and updated by each commit.
type positionCache struct {
	reader        reader
	hasTombstones sync.Map // Slot to bool; caches mayHaveTombstones
	journals      journalSizes

	mu       fairMutex
	bySlot   map[Slot]partition.Position
	measured map[Slot]measurement // sizes of compacted logs, as measured by BoundCompacted
}

// Position returns the position of a replica after the last Commit that has returned, or ErrNoReplica.
func (s *Store) Position(slot Slot) (partition.Position, error) { return s.positions.get(slot) }

// get returns the position of a replica, or ErrNoReplica.
func (p *positionCache) get(s Slot) (partition.Position, error) {
	// Hold the lock while reading the log, or a commit could make the position stale before it is cached. The read
	// covers a few hundred records, and happens once per replica.
	p.mu.Lock()
	defer p.mu.Unlock()
	if pos, ok := p.bySlot[s]; ok {
		return pos, nil
	}

	pos, err := p.reader.position(s)
	if err == nil {
		p.bySlot[s] = pos
	}
	return pos, err
}

// getOrIncomplete returns a replica's position. If the position is corrupt or absent, it caches and returns an empty
// one with Missing.Everything set, so that the replica can be dropped. The cause is then the second result, and err is
// nil.
func (p *positionCache) getOrIncomplete(s Slot) (pos partition.Position, corruption, err error) {
	pos, err = p.get(s)
	if !errors.Is(err, ErrCorrupt) && !errors.Is(err, ErrNoReplica) {
		return pos, nil, err
	}
	pos = partition.PositionAfter(partition.EntryID{})
	pos.Missing = &partition.Missing{Everything: true}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.bySlot[s] = pos
	return pos, err, nil
}

// set records the new positions after a commit.
func (p *positionCache) set(staged []stagedReplica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range staged {
		if c := &staged[i]; c.dropped {
			delete(p.bySlot, c.slot)
			p.hasTombstones.Delete(c.slot)
			p.journals.forget(c.slot)
		} else {
			p.bySlot[c.slot] = c.pos
		}
	}
}

// position computes a replica's position by replaying its stored log records on top of positionBeforeLog.
func (r reader) position(s Slot) (partition.Position, error) {
	pos, err := r.positionBeforeLog(s)
	if err != nil {
		return pos, err
	}

	err = r.scanLog(s, 0, func(rec partition.LogRecord, commit partition.Seq) (bool, error) {
		if !pos.Extend(&rec) {
			return false, fmt.Errorf("slot %d: %w: log record %s cannot follow %s", s, ErrCorrupt, rec.ID, pos.Last)
		}
		pos.Commit = max(pos.Commit, commit)
		return true, nil
	})
	return pos, err
}

// positionBeforeLog returns the position that a replica would have with an empty log. It reads where the log starts
// (kindBase), and which data the replica lacks (kindMissing).
func (r reader) positionBeforeLog(s Slot) (partition.Position, error) {
	var pos partition.Position
	var missing *partition.Missing
	known := false
	err := r.scan(appendPrefix(nil, s, kindBase), appendPrefix(nil, s, kindLog), func(k, v []byte) (bool, error) {
		c := wire.Decoder(bytes.Clone(v)) // the decoded missing.Keys alias the buffer
		if k[prefixLen-1] == kindBase {
			known = true
			codeBase(&c, &pos)
		} else {
			missing = new(partition.Missing)
			codeMissing(&c, missing)
		}
		if c.End() != nil {
			return false, fmt.Errorf("%w: invalid replica position record %x", ErrCorrupt, v)
		}
		return true, nil
	})
	if err == nil && !known {
		err = ErrNoReplica
	}
	if err != nil {
		return pos, fmt.Errorf("slot %d: %w", s, err)
	}
	pos.Missing = missing
	return pos, nil
}
