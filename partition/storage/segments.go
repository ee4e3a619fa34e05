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

// segmentHeaderLen is the length of what precedes a piece of a value: the checksum of all that follows, and the
// stamp.
const segmentHeaderLen = 4 + 8

// putSegment encodes a piece of a value into buf, which has room for it and its header.
func putSegment(buf []byte, stamp partition.Stamp, segment []byte) {
	binary.BigEndian.PutUint64(buf[4:], uint64(stamp))
	copy(buf[segmentHeaderLen:], segment)
	binary.BigEndian.PutUint32(buf, crc32.Checksum(buf[4:], castagnoli))
}

// decodeSegment checks a piece of a value, and returns it as a part of buf.
func decodeSegment(buf []byte, want partition.Stamp) ([]byte, error) {
	if err := verifyChecksum(buf, segmentHeaderLen); err != nil {
		return nil, err
	}
	if stamp := partition.Stamp(binary.BigEndian.Uint64(buf[4:])); stamp != want {
		return nil, fmt.Errorf("%w: a chunk of version %d in the value of version %d", ErrCorrupt, stamp, want)
	}
	return buf[segmentHeaderLen:], nil
}

// On disk, large values are kept in pieces, and medium ones in one piece. doc.go says why. A write that
// replaces such a value deletes its pieces. Most writes replace small values and must not pay for it.
//
// segmentedKeys tells which writes have to. It has a bit for each of a million groups of keys. The bit is set if a
// key of the group has, or had, such a value. Example: with 10,000 large values one write to a small value in a
// hundred looks for pieces in vain.
//
// For a large value the write reads the old record, which says how many pieces there are. A store may have
// so many medium values that all their bits are set. So their one piece is deleted without reading.
type segmentedKeys struct {
	kind byte // under which nodeSlot lists the groups
	bits [1 << keyGroupBits / 64]atomic.Uint64
}

const (
	keyGroupBits = 20
	// segmentOverhead is the most that a piece takes in a batch in addition to its bytes and the key.
	segmentOverhead = 64
	// maxValueBytes is longer than any value.
	maxValueBytes = 64 << 20
)

// keyGroup returns the group of a key.
func keyGroup(key []byte) uint32 { return uint32(xxhash.Sum64(key) >> (64 - keyGroupBits)) }

func (p *segmentedKeys) add(group uint32) { p.bits[group/64].Or(1 << (group % 64)) }

func (p *segmentedKeys) has(group uint32) bool { return p.bits[group/64].Load()&(1<<(group%64)) != 0 }

// load sets the bits when the store is opened.
func (p *segmentedKeys) load(from source) error {
	return from.scan(appendPrefix(nil, nodeSlot, p.kind), appendPrefix(nil, nodeSlot, p.kind+1), func(k, _ []byte) (bool, error) {
		group := k[prefixLen:]
		if len(group) != 4 || binary.BigEndian.Uint32(group) >= 1<<keyGroupBits {
			return false, corruptStoreError("a group of keys with large values is %x", group)
		}
		p.add(binary.BigEndian.Uint32(group))
		return true, nil
	})
}

// putSegments writes the value of a record in pieces, unless it is small, and deletes the remaining pieces of
// the old value.
func (b *Batch) putSegments(s Slot, key []byte, rec *partition.Record) {
	group, index := keyGroup(key), 0
	if size := b.store.segmentBytes; len(rec.Value) > b.store.maxInlineBytes {
		keys := &b.store.medium
		if len(rec.Value) > size {
			keys = &b.store.large
			b.grow(len(rec.Value) + (len(rec.Value)/size+8)*(len(key)+segmentOverhead)) // with the record, and what follows
		}
		// The group is written each time, because the batch that wrote it before may not have been committed.
		b.set(binary.BigEndian.AppendUint32(appendPrefix(b.key[:0], nodeSlot, keys.kind), group), nil)
		keys.add(group)
		for segment := range slices.Chunk(rec.Value, size) {
			b.key = appendSegmentKey(b.key[:0], s, key, index)
			op := b.b.SetDeferred(len(b.key), segmentHeaderLen+len(segment))
			copy(op.Key, b.key)
			putSegment(op.Value, rec.Stamp, segment)
			b.recordErr(op.Finish())
			index++
		}
	}
	old := 0
	if b.store.large.has(group) {
		id := string(appendKey(b.key[:0], s, kindSegments, key))
		old = b.segmentedLen(s, key, id)
		for i := index; i < b.store.numSegments(old); i++ {
			b.deleteSized(appendSegmentKey(b.key[:0], s, key, i), segmentHeaderLen+min(old-i*b.store.segmentBytes, b.store.segmentBytes))
		}
		if b.segmentedLens[id] = 0; index > 0 {
			b.segmentedLens[id] = len(rec.Value)
		}
	}
	if index == 0 && old == 0 && b.store.medium.has(group) {
		b.deleteSampled(appendSegmentKey(b.key[:0], s, key, 0))
	}
}

// segmentedLen returns how many bytes the value of a key has in pieces, with what the batch has changed so far.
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

// grow makes room for n bytes in the buffer. Pebble would double the buffer until they fit, which takes
// up to twice the memory.
func (b *Batch) grow(n int) {
	if buf := b.b.Repr(); len(buf)+n > cap(buf) {
		b.recordErr(b.b.SetRepr(append(make([]byte, 0, len(buf)+n), buf...)))
	}
}

// appendSegment appends a piece of the value that a key has in that version.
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
