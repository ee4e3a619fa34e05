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

// pieceHeaderLen is the length of what precedes a piece of a value: the checksum of all that follows, and the
// stamp.
const pieceHeaderLen = 4 + 8

// putPiece encodes a piece of a value into buf, which has room for it and its header.
func putPiece(buf []byte, stamp partition.Stamp, piece []byte) {
	binary.BigEndian.PutUint64(buf[4:], uint64(stamp))
	copy(buf[pieceHeaderLen:], piece)
	binary.BigEndian.PutUint32(buf, crc32.Checksum(buf[4:], castagnoli))
}

// decodePiece checks a piece of a value, and returns it as a part of buf.
func decodePiece(buf []byte, want partition.Stamp) ([]byte, error) {
	if err := checkSum(buf, pieceHeaderLen); err != nil {
		return nil, err
	}
	if stamp := partition.Stamp(binary.BigEndian.Uint64(buf[4:])); stamp != want {
		return nil, fmt.Errorf("%w: a chunk of version %d in the value of version %d", ErrCorrupt, stamp, want)
	}
	return buf[pieceHeaderLen:], nil
}

// On disk, large values are kept in pieces, and medium ones in one piece. doc.go says why. A write that
// replaces such a value deletes its pieces. Most writes replace small values and must not pay for it.
//
// piecedKeys tells which writes have to. It has a bit for each of a million groups of keys. The bit is set if a
// key of the group has, or had, such a value. Example: with 10,000 large values one write to a small value in a
// hundred looks for pieces in vain.
//
// For a large value the write reads the old record, which says how many pieces there are. A store may have
// so many medium values that all their bits are set. So their one piece is deleted without reading.
type piecedKeys struct {
	kind byte // under which nodeSlot lists the groups
	bits [1 << pieceGroupBits / 64]atomic.Uint64
}

const (
	pieceGroupBits = 20
	// pieceRoom is the most that a piece takes in a batch in addition to its bytes and the key.
	pieceRoom = 64
	// maxValue is longer than any value.
	maxValue = 64 << 20
)

// pieceGroup returns the group of a key.
func pieceGroup(key []byte) uint32 { return uint32(xxhash.Sum64(key) >> (64 - pieceGroupBits)) }

func (p *piecedKeys) add(group uint32) { p.bits[group/64].Or(1 << (group % 64)) }

func (p *piecedKeys) has(group uint32) bool { return p.bits[group/64].Load()&(1<<(group%64)) != 0 }

// read sets the bits when the store is opened.
func (p *piecedKeys) read(from source) error {
	return from.scan(appendPrefix(nil, nodeSlot, p.kind), appendPrefix(nil, nodeSlot, p.kind+1), func(k, _ []byte) (bool, error) {
		group := k[prefixLen:]
		if len(group) != 4 || binary.BigEndian.Uint32(group) >= 1<<pieceGroupBits {
			return false, unusable("a group of keys with large values is %x", group)
		}
		p.add(binary.BigEndian.Uint32(group))
		return true, nil
	})
}

// putPieces writes the value of a record in pieces, unless it is small, and deletes the remaining pieces of
// the old value.
func (b *Batch) putPieces(s Slot, key []byte, rec *partition.Record) {
	group, number := pieceGroup(key), 0
	if size := b.store.piece; len(rec.Value) > b.store.inline {
		keys := &b.store.medium
		if len(rec.Value) > size {
			keys = &b.store.large
			b.makeRoom(len(rec.Value) + (len(rec.Value)/size+8)*(len(key)+pieceRoom)) // with the record, and what follows
		}
		// The group is written each time, because the batch that wrote it before may not have been committed.
		b.set(binary.BigEndian.AppendUint32(appendPrefix(b.key[:0], nodeSlot, keys.kind), group), nil)
		keys.add(group)
		for piece := range slices.Chunk(rec.Value, size) {
			b.key = appendPieceKey(b.key[:0], s, key, number)
			op := b.b.SetDeferred(len(b.key), pieceHeaderLen+len(piece))
			copy(op.Key, b.key)
			putPiece(op.Value, rec.Stamp, piece)
			b.check(op.Finish())
			number++
		}
	}
	old := 0
	if b.store.large.has(group) {
		id := string(appendKey(b.key[:0], s, kindPieces, key))
		old = b.piecedBytes(s, key, id)
		for i := number; i < b.store.numberOfPieces(old); i++ {
			b.deleteSized(appendPieceKey(b.key[:0], s, key, i), pieceHeaderLen+min(old-i*b.store.piece, b.store.piece))
		}
		if b.pieces[id] = 0; number > 0 {
			b.pieces[id] = len(rec.Value)
		}
	}
	if number == 0 && old == 0 && b.store.medium.has(group) {
		b.deleteSampled(appendPieceKey(b.key[:0], s, key, 0))
	}
}

// piecedBytes returns how many bytes the value of a key has in pieces, with what the batch has changed so far.
func (b *Batch) piecedBytes(s Slot, key []byte, id string) int {
	if n, ok := b.pieces[id]; ok {
		return n
	}
	rec, _, closer, err := b.store.Get(s, key, 0)
	closer.Close()
	if errors.Is(err, ErrCorrupt) {
		return maxValue
	}
	b.check(err)
	return rec.LeftOut
}

func (s *Store) numberOfPieces(bytes int) int {
	if bytes == 0 {
		return 0
	}
	return (bytes-1)/s.piece + 1
}

// makeRoom makes room for n bytes in the buffer. Pebble would double the buffer until they fit, which takes
// up to twice the memory.
func (b *Batch) makeRoom(n int) {
	if buf := b.b.Repr(); len(buf)+n > cap(buf) {
		b.check(b.b.SetRepr(append(make([]byte, 0, len(buf)+n), buf...)))
	}
}

// appendPiece appends a piece of the value that a key has in that version.
func (r reader) appendPiece(value []byte, s Slot, key []byte, number int, stamp partition.Stamp) ([]byte, error) {
	buf, closer, found, err := r.from.get(appendPieceKey(nil, s, key, number))
	defer closer.Close()
	if err == nil && !found {
		err = fmt.Errorf("%w: piece %d of its value is missing", ErrCorrupt, number)
	}
	if err != nil {
		return value, err
	}
	piece, err := decodePiece(buf, stamp)
	if err == nil && (len(piece) == 0 || len(value)+len(piece) > cap(value)) {
		err = fmt.Errorf("%w: piece %d of its value has %d bytes", ErrCorrupt, number, len(piece))
	}
	return append(value, piece...), err
}
