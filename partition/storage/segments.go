package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"

	"pipelinedht/partition"
)

// On disk, values above 4 KiB are stored outside their records, so that reading a record stays cheap. A medium value
// (up to 64 KiB) has one segment, and a large value has several. See doc.go for the format.

// segmentHeaderLen is the length of a segment's checksum and timestamp.
const segmentHeaderLen = checksumLen + stampLen

func putSegment(buf []byte, stamp partition.Timestamp, segment []byte) {
	binary.BigEndian.PutUint64(buf[stampOffset:], uint64(stamp))
	copy(buf[segmentHeaderLen:], segment)
	binary.BigEndian.PutUint32(buf, crc32.Checksum(buf[checksumLen:], castagnoli))
}

// decodeSegment verifies a segment's checksum and timestamp, and returns its bytes, which alias buf.
func decodeSegment(buf []byte, want partition.Timestamp) ([]byte, error) {
	if err := verifyChecksum(buf, segmentHeaderLen); err != nil {
		return nil, err
	}
	if stamp := partition.Timestamp(binary.BigEndian.Uint64(buf[stampOffset:])); stamp != want {
		return nil, fmt.Errorf("%w: found a segment of version %d in the value of version %d", ErrCorrupt, stamp, want)
	}
	return buf[segmentHeaderLen:], nil
}

const (
	// segmentOverhead bounds the bytes that a segment takes in a batch beyond its data and key.
	segmentOverhead = 64
	// maxValueBytes is an upper bound on the length of a value. It stands in for the length in a corrupt record.
	maxValueBytes = 64 << 20
)

// putSegments writes a record's value in segments, unless it is small, and deletes the old value's segments that are
// not overwritten.
func (b *Batch) putSegments(s Slot, key []byte, rec *partition.Record) {
	group := keyGroup(key)
	written := 0
	if len(rec.Value) > b.store.maxInlineBytes {
		written = b.writeSegments(s, key, group, rec)
	}

	// If the old value was large, delete the segments that the new value does not overwrite.
	oldLen := 0
	if b.mayHave(segmentMark{kindLarge, group}) {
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

	// The old value may have been stored in a single segment. Delete that segment without reading the record, unless it
	// was replaced or deleted above.
	if written == 0 && oldLen == 0 && b.mayHave(segmentMark{kindMedium, group}) {
		b.store.segmented.waste.Add(blindDeleteWaste)
		b.deleteSampled(appendSegmentKey(b.key[:0], s, key, 0))
	}
}

// mayHave reports whether a mark is in the segment filter, or among this batch's uncommitted marks.
func (b *Batch) mayHave(m segmentMark) bool { return b.store.segmented.has(m) || b.marks[m] }

// writeSegments writes a medium or large value, marks the key's group, and returns the number of segments.
func (b *Batch) writeSegments(s Slot, key []byte, group uint32, rec *partition.Record) int {
	size := b.store.segmentBytes
	mark := segmentMark{kindMedium, group}
	if len(rec.Value) > size {
		const spareEntries = 8 // space for the record and the entries written after it
		mark.kind = kindLarge
		b.grow(len(rec.Value) + (len(rec.Value)/size+spareEntries)*(len(key)+segmentOverhead))
	}

	b.set(mark.appendKey(b.key[:0]), nil)
	b.marks[mark] = true

	index := 0
	for segment := range slices.Chunk(rec.Value, size) {
		b.key = appendSegmentKey(b.key[:0], s, key, index)
		op := b.b.SetDeferred(len(b.key), segmentHeaderLen+len(segment))
		copy(op.Key, b.key)
		putSegment(op.Value, rec.Timestamp, segment)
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

	if rec.LeftOut <= b.store.segmentBytes {
		b.store.segmented.waste.Add(lookupWaste)
	}
	return rec.LeftOut
}

func (s *Store) numSegments(bytes int) int {
	if bytes == 0 {
		return 0
	}
	return (bytes-1)/s.segmentBytes + 1
}

// grow makes space for exactly n more bytes in the batch's buffer. Pebble would double the buffer instead, which uses
// up to twice the memory.
func (b *Batch) grow(n int) {
	if buf := b.b.Repr(); len(buf)+n > cap(buf) {
		b.recordErr(b.b.SetRepr(append(make([]byte, 0, len(buf)+n), buf...)))
	}
}

// appendSegment reads a segment of the key's value with the given timestamp, and appends it to value.
func (r reader) appendSegment(value []byte, s Slot, key []byte, index int, stamp partition.Timestamp) ([]byte, error) {
	buf, closer, found, err := r.from.get(appendSegmentKey(nil, s, key, index))
	defer closer.Close()
	if err == nil && !found {
		err = fmt.Errorf("%w: segment %d of its value is missing", ErrCorrupt, index)
	}
	if err != nil {
		return value, err
	}

	segment, err := decodeSegment(buf, stamp)
	if err == nil && (len(segment) == 0 || len(value)+len(segment) > cap(value)) {
		err = fmt.Errorf("%w: segment %d of its value has the wrong length (%d bytes)", ErrCorrupt, index, len(segment))
	}
	return append(value, segment...), err
}
