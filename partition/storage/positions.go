package storage

import (
	"bytes"
	"errors"
	"fmt"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// positionCache remembers where the copies stand, so that a write need not read its copy's log. A position is
// read at its first use, and changes with each commit.
type positionCache struct {
	reader        reader
	hasTombstones sync.Map // Slot to bool: see mayHaveTombstones

	mu       sync.Mutex
	bySlot   map[Slot]partition.Position
	measured map[Slot]measurement // see BoundCompacted
}

// get returns where a copy stands, or ErrNoReplica if there is none.
func (p *positionCache) get(s Slot) (partition.Position, error) {
	// The log (some hundred records, once for each copy) is read with the lock held. Otherwise a commit could
	// fall between reading and remembering.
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

// getOrIncomplete is get, but a damaged copy gets the position of a copy that lacks everything. So it can be
// dropped. damage says what is wrong with it.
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

// set notes the new positions after a commit.
func (p *positionCache) set(staged []stagedReplica) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for i := range staged {
		if c := &staged[i]; c.dropped {
			delete(p.bySlot, c.slot)
			p.hasTombstones.Delete(c.slot)
		} else {
			p.bySlot[c.slot] = c.pos
		}
	}
}

// position reads where a copy stands, from its base, its log and what it lacks.
func (r reader) position(s Slot) (partition.Position, error) {
	var pos partition.Position
	var missing *partition.Missing
	known := false
	err := r.scan(appendPrefix(nil, s, kindBase), appendPrefix(nil, s, kindLog), func(k, v []byte) (bool, error) {
		c := wire.Decoder(bytes.Clone(v)) // the keys of missing stay
		if k[prefixLen-1] == kindBase {
			known = true
			codeBase(&c, &pos)
		} else {
			missing = new(partition.Missing)
			codeMissing(&c, missing)
		}
		if c.End() != nil {
			return false, fmt.Errorf("%w: base or missing record %x", ErrCorrupt, v)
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
	err = r.scanLog(s, 0, func(rec partition.LogRecord, commit partition.Seq) (bool, error) {
		if !pos.Extend(&rec) {
			return false, fmt.Errorf("slot %d: %w: log record %s after %s", s, ErrCorrupt, rec.ID, pos.Last)
		}
		pos.Commit = max(pos.Commit, commit)
		return true, nil
	})
	return pos, err
}
