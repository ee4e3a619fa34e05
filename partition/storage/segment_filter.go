package storage

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition"
)

// segmentFilter tracks which keys may have values stored in segments, outside their records. A write must delete the
// segments of the value that it replaces, but most writes replace small values and should not pay for a lookup.
//
// Keys are hashed into a million groups, and a group is marked if any of its keys has segments. With 10,000 large
// values, for example, one in a hundred writes to other keys is a false positive. If the group is marked for large
// values, the write reads the old record to learn the number of segments. Medium values can be so common that all
// groups are marked, so their single segment is deleted without a read.
//
// A false negative would leak segments, so writes never remove marks. Instead, the filter is rebuilt from the existing
// values once false positives have cost more than a rebuild. Every release loads the filter from the stored marks at
// startup. A mark is stored atomically with its value, and only a rebuild deletes unused marks.
type segmentFilter struct {
	current atomic.Pointer[segmentMarks]
	waste   atomic.Int64 // estimated cost of the false positives since the last rebuild, in bytes read

	mu   sync.Mutex    // held to add marks, and to replace current
	next *segmentMarks // not nil during a rebuild
}

const (
	keyGroupBits = 20

	// lookupWaste and blindDeleteWaste are the estimated costs, in bytes read, of a false positive for a large and for
	// a medium value. The filter is rebuilt once their sum exceeds the cost of a rebuild. A lookup reads a whole block
	// but counts as only a quarter, because a rebuild gains nothing if the marked values still exist.
	lookupWaste      = dataBlockBytes / 4
	blindDeleteWaste = lookupWaste / sizeSampling
	// minRebuildWaste is the fixed cost of a rebuild, which seeks once per replica.
	minRebuildWaste = 1024 * lookupWaste

	// marksPerStep is how many stored marks are deleted at a time. Commits wait meanwhile.
	marksPerStep = 1024
)

// segmentMark records that a key in one hash group may have a large value (several segments) or a medium value (one
// segment).
type segmentMark struct {
	kind  byte // kindLarge or kindMedium
	group uint32
}

func (m segmentMark) appendKey(buf []byte) []byte {
	return binary.BigEndian.AppendUint32(appendPrefix(buf, nodeSlot, m.kind), m.group)
}

func keyGroup(key []byte) uint32 { return uint32(xxhash.Sum64(key) >> (64 - keyGroupBits)) }

// segmentMarks is a bit set.
type segmentMarks struct {
	large, medium [1 << keyGroupBits / 64]atomic.Uint64
}

func (ms *segmentMarks) locate(m segmentMark) (word *atomic.Uint64, bit uint64) {
	words := &ms.medium
	if m.kind == kindLarge {
		words = &ms.large
	}
	return &words[m.group/64], 1 << (m.group % 64)
}

func (ms *segmentMarks) add(m segmentMark) {
	word, bit := ms.locate(m)
	word.Or(bit)
}

func (f *segmentFilter) has(m segmentMark) bool {
	word, bit := f.current.Load().locate(m)
	return word.Load()&bit != 0
}

// add adds a mark. Call it after the value is committed, so that a rebuild cannot miss the mark: a running rebuild gets
// it from add, and a later rebuild finds the value in the store.
func (f *segmentFilter) add(m segmentMark) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current.Load().add(m)
	if f.next != nil {
		f.next.add(m)
	}
}

func (s *Store) scanSegmentMarks(f func(segmentMark)) error {
	return s.scan(appendPrefix(nil, nodeSlot, kindLarge), appendPrefix(nil, nodeSlot, kindMedium+1), func(k, _ []byte) (bool, error) {
		group := k[prefixLen:]
		if len(group) != 4 || binary.BigEndian.Uint32(group) >= 1<<keyGroupBits {
			return false, corruptStoreError("invalid metadata for large values: %x", group)
		}
		f(segmentMark{k[slotLen], binary.BigEndian.Uint32(group)})
		return true, nil
	})
}

// RefreshSegmentFilter rebuilds the filter of keys with segments if it has had enough false positives. Call it every
// few seconds, from one goroutine. After an error the old filter remains in use, which affects only performance.
func (s *Store) RefreshSegmentFilter(ctx context.Context) error {
	d, onDisk := s.engine.(*diskEngine)
	waste := s.segmented.waste.Load() - minRebuildWaste
	if !onDisk || waste < 0 {
		return nil
	}

	// The filter can be rebuilt from the segments or from the records. Either may make up most of the store, so scan
	// the smaller set.
	all := d.inventory()
	switch {
	case waste < min(all.segments.bytes, all.records.bytes):
		return nil
	case all.segments.bytes <= all.records.bytes:
		return s.rebuildSegmentFilter(ctx, s.markFromSegments)
	}
	return s.rebuildSegmentFilter(ctx, s.markFromRecords)
}

// rebuildSegmentFilter builds a new filter by calling mark for every replica of every generation.
func (s *Store) rebuildSegmentFilter(ctx context.Context, mark func(context.Context, Slot, *segmentMarks) error) error {
	f := &s.segmented
	next := new(segmentMarks)
	f.mu.Lock()
	f.next = next
	f.mu.Unlock()

	replicas, err := s.scanCatalog(appendPrefix(nil, nodeSlot, kindCatalog), appendPrefix(nil, nodeSlot, kindCatalog+1))
	for i := 0; i < len(replicas) && err == nil; i++ {
		err = cmp.Or(mark(ctx, replicas[i].Slot, next), ctx.Err())
	}

	f.mu.Lock()
	if err == nil {
		f.current.Store(next)
	}
	f.next = nil
	f.waste.Store(0)
	f.mu.Unlock()

	if err != nil {
		return err
	}
	return s.pruneSegmentMarks(ctx)
}

// pruneSegmentMarks deletes the stored marks that are no longer in the filter, so that a restart does not undo the
// rebuild.
func (s *Store) pruneSegmentMarks(ctx context.Context) error {
	var stored []segmentMark
	if err := s.scanSegmentMarks(func(m segmentMark) { stored = append(stored, m) }); err != nil {
		return err
	}

	for marks := range slices.Chunk(stored, marksPerStep) {
		if ctx.Err() != nil || !s.hasSpaceForMaintenance() {
			break
		}
		if err := s.deleteUnusedMarks(marks); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// deleteUnusedMarks deletes the given marks from the store unless they are in the filter. It locks indexMu to exclude a
// commit that has stored a mark but not yet added it to the filter.
func (s *Store) deleteUnusedMarks(marks []segmentMark) error {
	s.indexMu.Lock()
	defer s.indexMu.Unlock()

	b := s.NewBatch()
	for _, m := range marks {
		if !s.segmented.has(m) {
			b.deleteKey(m.appendKey(b.key[:0]))
		}
	}
	return b.apply(false)
}

// markFromSegments scans a replica's value segments, and adds a mark for each of their keys. The first segment of a
// large value also sets the mark for medium values, which is harmless.
func (s *Store) markFromSegments(ctx context.Context, slot Slot, marks *segmentMarks) error {
	const indexLen = 4
	return s.scan(appendPrefix(nil, slot, kindSegments), appendPrefix(nil, slot, kindSegments+1), func(k, _ []byte) (bool, error) {
		if len(k) < prefixLen+indexLen {
			return false, fmt.Errorf("slot %d: %w: invalid segment key of %d bytes", slot, ErrCorrupt, len(k))
		}

		key, index := k[prefixLen:len(k)-indexLen], k[len(k)-indexLen:]
		if binary.BigEndian.Uint32(index) == 0 {
			marks.add(segmentMark{kindMedium, keyGroup(key)})
		} else {
			marks.add(segmentMark{kindLarge, keyGroup(key)})
		}
		return true, ctx.Err()
	})
}

func (s *Store) markFromRecords(ctx context.Context, slot Slot, marks *segmentMarks) error {
	mark := func(key []byte, rec partition.Record) (more bool) {
		if rec.LeftOut > s.segmentBytes {
			marks.add(segmentMark{kindLarge, keyGroup(key)})
		} else if rec.LeftOut > 0 {
			marks.add(segmentMark{kindMedium, keyGroup(key)})
		}
		return ctx.Err() == nil
	}
	return errors.Join(s.Keys(slot, nil, mark), s.Hidden(slot, nil, nil, mark))
}
