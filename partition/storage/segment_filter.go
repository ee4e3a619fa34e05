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

// segmentFilter is a filter for the keys that may have segments. A write must delete the segments of the value that it
// replaces, but most writes replace small values and must not pay for that.
//
// Keys are hashed into a million groups, and a group is marked if one of its keys has segments. With 10,000 large
// values, for example, one in a hundred writes of other keys is a false positive. On a hit for large values, the write
// reads the old record to learn the number of segments. A store may have so many medium values that all groups are
// marked, so their single segment is deleted blindly.
//
// A false negative would leak segments, so a write never removes a mark. Instead the filter is rebuilt from the values
// that exist, once its false positives have cost more than that. The filter starts with the stored marks, in all
// releases. A value is stored together with its mark, and only a rebuild deletes those that no value needs.
type segmentFilter struct {
	current atomic.Pointer[segmentMarks]
	waste   atomic.Int64 // the cost of false positives since the last rebuild, in bytes that the next may read

	mu   sync.Mutex    // held to add marks, and to replace current
	next *segmentMarks // not nil during a rebuild
}

const (
	keyGroupBits = 20

	// A lookup reads a block. Rebuilds may add a quarter to that, because they gain nothing while the values exist.
	lookupWaste      = dataBlockBytes / 4
	blindDeleteWaste = lookupWaste / sizeSampling
	// minRebuildWaste stands for the seeks of a rebuild, of which each replica needs one.
	minRebuildWaste = 1024 * lookupWaste

	// marksPerStep is how many stored marks are deleted at a time. Commits wait meanwhile.
	marksPerStep = 1024
)

// segmentMark says that a group of keys has large values, or medium ones.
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

// add adds a mark. Call it after the commit of the value: then a rebuild either is under way, or will scan that value.
func (f *segmentFilter) add(m segmentMark) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.current.Load().add(m)
	if f.next != nil {
		f.next.add(m)
	}
}

// scanSegmentMarks calls f with the stored marks.
func (s *Store) scanSegmentMarks(f func(segmentMark)) error {
	return s.scan(appendPrefix(nil, nodeSlot, kindLarge), appendPrefix(nil, nodeSlot, kindMedium+1), func(k, _ []byte) (bool, error) {
		group := k[prefixLen:]
		if len(group) != 4 || binary.BigEndian.Uint32(group) >= 1<<keyGroupBits {
			return false, corruptStoreError("a group of keys with large values is %x", group)
		}
		f(segmentMark{k[slotLen], binary.BigEndian.Uint32(group)})
		return true, nil
	})
}

// RefreshSegmentFilter rebuilds the filter of keys with segments, if that is worth it. Call it every few seconds, from
// one goroutine. After an error the old filter stays, which is only slower.
func (s *Store) RefreshSegmentFilter(ctx context.Context) error {
	d, onDisk := s.engine.(*diskEngine)
	waste := s.segmented.waste.Load() - minRebuildWaste
	if !onDisk || waste < 0 {
		return nil
	}

	// Segments and records both tell which keys have segments, and either may be nearly all of the store.
	all := d.inventory()
	switch {
	case waste < min(all.segments.bytes, all.records.bytes):
		return nil
	case all.segments.bytes <= all.records.bytes:
		return s.rebuildSegmentFilter(ctx, s.markFromSegments)
	}
	return s.rebuildSegmentFilter(ctx, s.markFromRecords)
}

// rebuildSegmentFilter replaces the filter by what mark finds in the replicas of all generations.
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

// pruneSegmentMarks deletes the stored marks that the filter has lost, so that a restart does not undo the rebuild.
func (s *Store) pruneSegmentMarks(ctx context.Context) error {
	var stored []segmentMark
	if err := s.scanSegmentMarks(func(m segmentMark) { stored = append(stored, m) }); err != nil {
		return err
	}

	for marks := range slices.Chunk(stored, marksPerStep) {
		if ctx.Err() != nil || !s.hasSpaceForUpkeep() {
			break
		}
		if err := s.deleteUnusedMarks(marks); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// deleteUnusedMarks takes indexMu, which the commit of a value holds until its mark is in the filter.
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

// markFromSegments also marks a large value as medium, by its first segment, which does no harm.
func (s *Store) markFromSegments(ctx context.Context, slot Slot, marks *segmentMarks) error {
	const indexLen = 4
	return s.scan(appendPrefix(nil, slot, kindSegments), appendPrefix(nil, slot, kindSegments+1), func(k, _ []byte) (bool, error) {
		if len(k) < prefixLen+indexLen {
			return false, fmt.Errorf("slot %d: %w: segment key of %d bytes", slot, ErrCorrupt, len(k))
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
