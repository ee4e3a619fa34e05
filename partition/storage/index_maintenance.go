package storage

import (
	"bytes"
	"maps"
	"slices"
)

// The key index is built, and swept of dropped replicas' entries, in steps. A step reads without a lock, because
// commits must not wait for its disk reads. Its results may therefore be stale by the time it writes:
//
//	step                               committer
//	reads an entry of a dropped slot
//	                                   writes that key to the partition's new replica, with its entry
//	deletes the entry
//
// To prevent this, commits record their keys while a step runs. The step skips those keys, whose entries are already
// correct.

const (
	// stepEntryBytes is the fixed cost that each key read and each seek charge to a step's byte budget.
	stepEntryBytes = 64
	// maxStepEntries limits the entries that one step writes, because commits wait for that write.
	maxStepEntries = 2048
)

// indexStep is a bounded piece of work on the key index. A build step adds the entries of existing keys, and a sweep
// step deletes the entries of dropped replicas.
type indexStep struct {
	index    *keyIndex
	replicas []Slot // sorted slots of the generation's replicas when the step began
	isSweep  bool
	budget   int // bytes left to read

	// slot and key are the cursor, which the read method advances. A sweep uses only key, which is nil once the sweep
	// is done.
	slot Slot
	key  []byte

	entries []indexEntry // entries that the build adds, or that a sweep deletes
}

type indexEntry struct {
	key   []byte
	value indexValue
}

// AdvanceIndex runs the next step of building the key index or, once the index is built, of sweeping out the entries of
// dropped replicas. It reads up to about maxBytes, and returns the number of bytes read. more is false when the build
// or sweep is complete. If err is ErrCorrupt, at is the slot of the corrupt replica.
//
// After a restart, a build resumes and a sweep starts over. Call AdvanceIndex from one goroutine.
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
	case x.unsweptDrops == 0:
		return nil
	case x.sweepKey == nil:
		x.sweepingDrops = x.unsweptDrops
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
				// A corrupt record may have had an expiry. Setting mayExpire makes listings read the record and report
				// the corruption.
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

// spend charges a key to the step's budget. If that fills the step, spend moves the cursor past the key and returns
// false.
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
		default: // if the key's replica was dropped meanwhile, a later sweep removes the entry
			b.putIndexEntry(x, e.key, e.value)
		}
	}

	if step.isSweep {
		x.sweepKey = step.key
		more = step.key != nil
		if !more {
			x.unsweptDrops -= x.sweepingDrops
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
