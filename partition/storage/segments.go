package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition"
)

// On disk, a large value is stored in several segments, and a medium value in one. doc.go says why.

// segmentHeaderLen is the length of a segment's checksum and timestamp.
const segmentHeaderLen = checksumLen + stampLen

// putSegment encodes a segment with its header into buf.
func putSegment(buf []byte, stamp partition.Stamp, segment []byte) {
	binary.BigEndian.PutUint64(buf[stampOffset:], uint64(stamp))
	copy(buf[segmentHeaderLen:], segment)
	binary.BigEndian.PutUint32(buf, crc32.Checksum(buf[checksumLen:], castagnoli))
}

// decodeSegment verifies a segment's checksum and timestamp, and returns its bytes, which alias buf.
func decodeSegment(buf []byte, want partition.Stamp) ([]byte, error) {
	if err := verifyChecksum(buf, segmentHeaderLen); err != nil {
		return nil, err
	}
	if stamp := partition.Stamp(binary.BigEndian.Uint64(buf[stampOffset:])); stamp != want {
		return nil, fmt.Errorf("%w: a chunk of version %d in the value of version %d", ErrCorrupt, stamp, want)
	}
	return buf[segmentHeaderLen:], nil
}

// segmentedKeys is a filter for the keys that may have segments. A write must delete the segments of the value that it
// replaces, but most writes replace small values and must not pay for that.
//
// Keys are hashed into a million groups. A group's bit is set if one of its keys has, or ever had, segments. With
// 10,000 large values, for example, one in a hundred writes of other keys is a false positive.
//
// On a hit for large values, the write reads the old record to learn the number of segments. A store may have so many
// medium values that all their bits are set, so their single segment is deleted blindly.
type segmentedKeys struct {
	kind byte // under which the set bits are stored in nodeSlot
	bits [1 << keyGroupBits / 64]atomic.Uint64
}

const (
	keyGroupBits = 20
	// segmentOverhead bounds the bytes that a segment takes in a batch beyond its data and key.
	segmentOverhead = 64
	// maxValueBytes is longer than any value.
	maxValueBytes = 64 << 20
)

func keyGroup(key []byte) uint32 { return uint32(xxhash.Sum64(key) >> (64 - keyGroupBits)) }

func (p *segmentedKeys) add(group uint32) { p.bits[group/64].Or(1 << (group % 64)) }

func (p *segmentedKeys) has(group uint32) bool { return p.bits[group/64].Load()&(1<<(group%64)) != 0 }

// load reads the stored bits.
func (p *segmentedKeys) load(from source) error {
	return from.scan(appendPrefix(nil, nodeSlot, p.kind), appendPrefix(nil, nodeSlot, p.kind+1), Ascending, func(k, _ []byte) (bool, error) {
		group := k[prefixLen:]
		if len(group) != 4 || binary.BigEndian.Uint32(group) >= 1<<keyGroupBits {
			return false, corruptStoreError("a group of keys with large values is %x", group)
		}
		p.add(binary.BigEndian.Uint32(group))
		return true, nil
	})
}

// putSegments writes a record's value in segments, unless it is small, and deletes the old value's segments that are
// not overwritten.
func (b *Batch) putSegments(s Slot, key []byte, rec *partition.Record) {
	group := keyGroup(key)
	written := 0
	if len(rec.Value) > b.store.maxInlineBytes {
		written = b.writeSegments(s, key, group, rec)
	}

	// The old value may be large.
	oldLen := 0
	if b.store.large.has(group) {
		id := string(appendKey(b.key[:0], s, kindSegments, key))
		oldLen = b.segmentedLen(s, key, id)
		for i := written; i < b.store.numSegments(oldLen); i++ {
			size := min(oldLen-i*b.store.segmentBytes, b.store.segmentBytes)
			b.deleteSized(appendSegmentKey(b.key[:0], s, key, i), segmentHeaderLen+size)
		}

		b.segmentedLens[id] = 0
		if written > 0 {
			b.segmentedLens[id] = len(rec.Value)
		}
	}

	// Or it may be medium, with a segment that is neither overwritten nor deleted yet.
	if written == 0 && oldLen == 0 && b.store.medium.has(group) {
		b.deleteSampled(appendSegmentKey(b.key[:0], s, key, 0))
	}
}

// writeSegments writes a medium or large value, marks the key's group, and returns the number of segments.
func (b *Batch) writeSegments(s Slot, key []byte, group uint32, rec *partition.Record) int {
	size := b.store.segmentBytes
	keys := &b.store.medium
	if len(rec.Value) > size {
		const spareEntries = 8 // for the record and what follows
		keys = &b.store.large
		b.grow(len(rec.Value) + (len(rec.Value)/size+spareEntries)*(len(key)+segmentOverhead))
	}

	// Store the bit even if it is set in memory: the batch that set it may never have been committed.
	b.set(binary.BigEndian.AppendUint32(appendPrefix(b.key[:0], nodeSlot, keys.kind), group), nil)
	keys.add(group)

	index := 0
	for segment := range slices.Chunk(rec.Value, size) {
		b.key = appendSegmentKey(b.key[:0], s, key, index)
		op := b.b.SetDeferred(len(b.key), segmentHeaderLen+len(segment))
		copy(op.Key, b.key)
		putSegment(op.Value, rec.Stamp, segment)
		b.recordErr(op.Finish())
		index++
	}
	return index
}

// segmentedLen returns the length of a key's value if it is stored in segments, else 0. It sees the batch's own writes.
// For a corrupt record it returns the maximum, so that all possible segments are deleted.
func (b *Batch) segmentedLen(s Slot, key []byte, id string) int {
	if n, ok := b.segmentedLens[id]; ok {
		return n
	}
	rec, _, closer, err := b.store.Get(s, key, 0)
	closer.Close()
	if errors.Is(err, ErrCorrupt) {
		return maxValueBytes
	}
	b.recordErr(err)
	return rec.LeftOut
}

func (s *Store) numSegments(bytes int) int {
	if bytes == 0 {
		return 0
	}
	return (bytes-1)/s.segmentBytes + 1
}

// grow extends the batch's buffer to take exactly n more bytes. Pebble would double it until they fit, which takes up to
// twice the memory.
func (b *Batch) grow(n int) {
	if buf := b.b.Repr(); len(buf)+n > cap(buf) {
		b.recordErr(b.b.SetRepr(append(make([]byte, 0, len(buf)+n), buf...)))
	}
}

// appendSegment reads a segment of the key's value with the given timestamp, and appends it to value.
func (r reader) appendSegment(value []byte, s Slot, key []byte, index int, stamp partition.Stamp) ([]byte, error) {
	buf, closer, found, err := r.from.get(appendSegmentKey(nil, s, key, index))
	defer closer.Close()
	if err == nil && !found {
		err = fmt.Errorf("%w: piece %d of its value is missing", ErrCorrupt, index)
	}
	if err != nil {
		return value, err
	}

	segment, err := decodeSegment(buf, stamp)
	if err == nil && (len(segment) == 0 || len(value)+len(segment) > cap(value)) {
		err = fmt.Errorf("%w: piece %d of its value has %d bytes", ErrCorrupt, index, len(segment))
	}
	return append(value, segment...), err
}
