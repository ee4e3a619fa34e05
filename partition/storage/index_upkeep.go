package storage

import (
	"bytes"
	"maps"
	"slices"
)

// The build and the sweeps of the key index work in steps. A step reads without a lock, because commits must not wait for
// its disk reads. What it has read may thus be out of date when it writes:
//
//	step                               committer
//	reads an entry of a dropped slot
//	                                   writes that key to the partition's new replica, with its entry
//	deletes the entry
//
// So commits record their keys while a step runs, and the step leaves these keys alone. Their entries are right already.

const (
	// Each key that a step reads, and each seek, counts as stepEntryBytes beyond its own.
	stepEntryBytes = 64
	// maxStepEntries bounds what a step writes, because commits wait meanwhile.
	maxStepEntries = 2048
)

// indexStep is one step of the build or of a sweep.
type indexStep struct {
	index    *keyIndex
	replicas []Slot // of the generation when the step began, ascending
	isSweep  bool
	budget   int // bytes left to read

	// The cursor, which read advances. A sweep uses only the key, which is nil at its end.
	slot Slot
	key  []byte

	entries []indexEntry // to add or, in a sweep, to delete
}

type indexEntry struct {
	key   []byte
	value indexValue
}

// AdvanceIndex does the next step of the key index's build or, after that, of a sweep. It reads up to about maxBytes, and
// returns how many it has read. more is false at the end of the build and of each sweep. A restart resumes the build, and
// begins a sweep anew. ErrCorrupt concerns the replica in the slot at. Call it from one goroutine.
func (s *Store) AdvanceIndex(maxBytes int) (read int, more bool, at Slot, err error) {
	step := s.beginIndexStep(maxBytes)
	if step == nil {
		return 0, false, 0, nil
	}
	more, err = s.endIndexStep(step, step.read(s))
	return maxBytes - step.budget, more, step.slot, err
}

// beginIndexStep returns nil if there is nothing to do.
func (s *Store) beginIndexStep(maxBytes int) *indexStep {
	s.indexMu.Lock()
	defer s.indexMu.Unlock()

	x := s.index.Load()
	if x == nil {
		return nil
	}

	step := &indexStep{index: x, isSweep: x.isBuilt.Load(), budget: maxBytes}
	switch {
	case !step.isSweep:
		step.slot, step.key = x.buildSlot, x.buildKey
	case x.unswept == 0:
		return nil
	case x.sweepKey == nil:
		x.sweeping = x.unswept
	default:
		step.key = x.sweepKey
	}

	step.replicas = slices.Collect(maps.Keys(x.replicas))
	x.written = make(map[string]bool)
	return step
}

func (step *indexStep) read(s *Store) error {
	slices.Sort(step.replicas)
	if step.isSweep {
		return step.readStaleEntries(s)
	}
	return step.readOldRecords(s)
}

// readOldRecords collects the next keys of the replicas that are older than the index.
func (step *indexStep) readOldRecords(s *Store) error {
	for _, slot := range step.replicas {
		if slot < step.slot || slot > step.index.slot {
			continue
		}
		if slot > step.slot {
			step.slot, step.key = slot, nil
		}
		if step.isFull() {
			return nil
		}

		err := s.scanKind(slot, kindData, step.key, nil, func(key, record []byte) (bool, error) {
			rec, err := decodeData(record, 0)
			if !rec.Tombstone {
				// A corrupt record may have had an expiry. So a listing reads it, and reports the damage.
				value := newIndexValue(slot, rec.Expires != 0 || err != nil)
				step.entries = append(step.entries, indexEntry{bytes.Clone(key), value})
			}
			return step.spend(key, len(rec.Value)), nil
		})
		if err != nil || step.isFull() {
			return err
		}
		step.budget -= stepEntryBytes
	}

	step.slot, step.key = step.index.slot, nil
	return nil
}

// readStaleEntries collects the next entries of dropped replicas.
func (step *indexStep) readStaleEntries(s *Store) error {
	from := step.key
	step.key = nil
	return s.scanIndex(step.index, from, nil, Ascending, func(key []byte, slot Slot, _ bool) bool {
		if _, ok := slices.BinarySearch(step.replicas, slot); !ok {
			step.entries = append(step.entries, indexEntry{key: bytes.Clone(key)})
		}
		return step.spend(key, 0)
	})
}

// spend charges the budget for a key. If the step is full then, it moves the cursor behind the key and returns false.
func (step *indexStep) spend(key []byte, valueBytes int) (more bool) {
	step.budget -= len(key) + valueBytes + stepEntryBytes
	if step.isFull() {
		step.key = KeyAfter(key)
	}
	return !step.isFull()
}

func (step *indexStep) isFull() bool { return step.budget <= 0 || len(step.entries) >= maxStepEntries }

// endIndexStep stores a step's entries together with its cursor, unless its read has failed.
func (s *Store) endIndexStep(step *indexStep, readErr error) (more bool, err error) {
	s.indexMu.Lock()
	defer s.indexMu.Unlock()

	x := step.index
	written := x.written
	x.written = nil
	if readErr != nil || s.index.Load() != x {
		return false, readErr
	}

	b := s.NewBatch()
	for _, e := range step.entries {
		switch {
		case written[string(e.key)]:
		case step.isSweep:
			b.deleteIndexEntry(x, e.key)
		default: // if its replica was dropped meanwhile, a sweep is due
			b.putIndexEntry(x, e.key, e.value)
		}
	}

	if step.isSweep {
		x.sweepKey = step.key
		more = step.key != nil
		if !more {
			x.unswept -= x.sweeping
		}
	} else {
		x.buildSlot, x.buildKey = step.slot, step.key
		more = step.slot != x.slot
	}

	b.putIndexRecord(x)
	if err := b.apply(false); err != nil {
		return false, err
	}
	x.publish()
	return more, nil
}
