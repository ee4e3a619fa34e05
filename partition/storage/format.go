package storage

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// This file encodes keys and values, and keeps large values in pieces. doc.go has the formats byte by byte.

// Slot begins the keys of one copy. Slots count from 1, and no slot is ever used for a second copy.
type Slot uint64

// nodeSlot begins the keys that belong to the node and not to a copy.
const nodeSlot Slot = 0

// Kinds are the byte after the slot. These are for nodeSlot.
const (
	kindFormat    = 1
	kindNextSlot  = 2
	kindDirectory = 3
	kindMeta      = 4
	kindPieced    = 5
)

// These kinds are for copies.
const (
	kindBase       = 1
	kindMissing    = 2
	kindLog        = 3
	kindData       = 4
	kindTombstones = 5
	kindExpiries   = 6
	kindPieces     = 7
	kindEnd        = 8 // above all others
)

const (
	prefixLen       = 8 + 1
	logKeyLen       = prefixLen + 8
	directoryKeyLen = prefixLen + 8 + 4
)

func slotOf(key []byte) Slot { return Slot(binary.BigEndian.Uint64(key)) }

func appendPrefix(buf []byte, s Slot, kind byte) []byte {
	return append(binary.BigEndian.AppendUint64(buf, uint64(s)), kind)
}

// appendKey returns the key under which kind (data or tombstones) has an entry for a user's key.
func appendKey(buf []byte, s Slot, kind byte, key []byte) []byte {
	return append(appendPrefix(buf, s, kind), key...)
}

func appendLogKey(buf []byte, s Slot, seq partition.Seq) []byte {
	return binary.BigEndian.AppendUint64(appendPrefix(buf, s, kindLog), uint64(seq))
}

func appendDirectoryKey(buf []byte, g Generation, p partition.ID) []byte {
	buf = binary.BigEndian.AppendUint64(appendPrefix(buf, nodeSlot, kindDirectory), uint64(g))
	return binary.BigEndian.AppendUint32(buf, uint32(p))
}

// appendPieceKey returns the key of a piece of a value.
func appendPieceKey(buf []byte, s Slot, key []byte, piece int) []byte {
	return binary.BigEndian.AppendUint32(appendKey(buf, s, kindPieces, key), uint32(piece))
}

// appendExpiryKey returns the key under which the list of expiries has a user's key whose value ends at that
// time.
func appendExpiryKey(buf []byte, s Slot, at partition.Time, key []byte) []byte {
	return append(binary.BigEndian.AppendUint64(appendPrefix(buf, s, kindExpiries), uint64(at)), key...)
}

// keyBuffers lends buffers for keys to look up, so that a Get allocates nothing.
var keyBuffers = sync.Pool{New: func() any { return new([]byte) }}

// codeBase codes the base record of a copy. When it is read, pos is where the copy stands if its log has
// nothing after the base. Stamp and commit are bounds for the whole copy, so they stay valid whatever part of
// the log is trimmed later.
func codeBase(c *wire.Coder, pos *partition.Position) {
	var before partition.EntryID
	if !c.Reading() {
		before.Seq = pos.LogStart - 1
		before.Term = pos.TermAt(before.Seq).Term
	}
	wire.Number(c, &before.Seq)
	wire.Number(c, &before.Term)
	if c.Reading() {
		*pos = partition.PositionAfter(before)
	}
	wire.Number(c, &pos.Stamp)
	wire.Number(c, &pos.Commit)
	c.Check(before.Seq != 0 || before.Term == 0)
}

// codeMissing codes what a copy lacks. When it is read, its keys are parts of the input.
func codeMissing(c *wire.Coder, m *partition.Missing) {
	flags := wire.Flags(m.Everything)
	wire.Byte(c, &flags)
	wire.Number(c, &m.After)
	wire.List(c, &m.Keys, 1)
	for i := range m.Keys {
		c.Bytes(&m.Keys[i])
	}
	if c.Reading() {
		m.Everything = flags == 1
	}
	c.Check(flags <= 1)
}

// codeLogRecord codes a log record without its sequence. When it is read, its key is a part of the input.
func codeLogRecord(c *wire.Coder, r *partition.LogRecord, commit *partition.Seq) {
	flags := wire.Flags(r.Import, r.Existed, r.Sum != 0)
	wire.Byte(c, &r.Kind)
	wire.Byte(c, &flags)
	wire.Number(c, &r.ID.Term)
	wire.Number(c, &r.Op.Node)
	wire.Number(c, &r.Op.Incarnation)
	wire.Number(c, &r.Op.Counter)
	wire.Number(c, &r.Stamp)
	wire.Number(c, commit)
	if flags&4 != 0 { // only from partition.AddLevel on
		c.Int(&r.Sum)
	}
	c.Rest(&r.Key)
	if c.Reading() {
		r.Import, r.Existed = flags&1 != 0, flags&2 != 0
	}
	c.Check(r.Kind != 0 && r.Kind <= partition.EntryTombstone && flags <= 7)
}

// dataHeaderLen is the least length of a data record before its value.
const dataHeaderLen = 4 + 8 + 1

// Flags of a data record.
const (
	tombstoneFlag = 1 << 0
	expiresFlag   = 1 << 1
	piecedFlag    = 1 << 2
	summedFlag    = 1 << 3
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// sumLen is the length of the checksum in front of a value that has its own.
const sumLen = 4

// isSummed reports whether a record's value has a checksum of its own.
func isSummed(rec *partition.Record) bool { return len(rec.Value) > PieceBytes }

// dataLen returns how many bytes a data record takes, without a value that has a checksum of its own.
// Carries all fields of partition.Record.
func dataLen(rec *partition.Record) int {
	n := dataHeaderLen
	if rec.Expires != 0 {
		n += 8
	}
	if rec.LeftOut != 0 {
		n += 4
	}
	if isSummed(rec) {
		return n + sumLen
	}
	return n + len(rec.Value)
}

// putData encodes a data record into buf, which has dataLen bytes.
// Carries all fields of partition.Record.
func putData(buf []byte, rec *partition.Record) {
	binary.BigEndian.PutUint64(buf[4:], uint64(rec.Stamp))
	buf[12] = wire.Flags(rec.Tombstone, rec.Expires != 0, rec.LeftOut != 0, isSummed(rec))
	rest := buf[dataHeaderLen:]
	if rec.Expires != 0 {
		binary.BigEndian.PutUint64(rest, uint64(rec.Expires))
		rest = rest[8:]
	}
	if rec.LeftOut != 0 {
		binary.BigEndian.PutUint32(rest, uint32(rec.LeftOut))
	}
	if isSummed(rec) {
		binary.BigEndian.PutUint32(rest, crc32.Checksum(rec.Value, castagnoli))
	} else {
		copy(rest, rec.Value)
	}
	binary.BigEndian.PutUint32(buf, crc32.Checksum(buf[4:], castagnoli))
}

// decodeData checks and decodes a data record, whose value is a part of buf. A value that has a checksum of
// its own is left out, and not read, if it has more than most bytes.
// Carries all fields of partition.Record.
func decodeData(buf []byte, most int) (partition.Record, error) {
	head, summed := buf, len(buf) >= dataHeaderLen && buf[12]&summedFlag != 0
	if summed {
		length := dataHeaderLen + sumLen
		if buf[12]&expiresFlag != 0 {
			length += 8
		}
		head = buf[:min(length, len(buf))]
	}
	if err := checkSum(head, dataHeaderLen); err != nil {
		return partition.Record{}, err
	}
	flags, rest := buf[12], buf[dataHeaderLen:]
	rec := partition.Record{Stamp: partition.Stamp(binary.BigEndian.Uint64(buf[4:])), Tombstone: flags&tombstoneFlag != 0}
	if flags&expiresFlag != 0 && len(rest) >= 8 {
		rec.Expires, rest = partition.Time(binary.BigEndian.Uint64(rest)), rest[8:]
	}
	if flags&piecedFlag != 0 && len(rest) == 4 {
		rec.LeftOut, rest = int(binary.BigEndian.Uint32(rest)), nil
	}
	pieced := rec.LeftOut != 0
	switch size := len(rest) - sumLen; {
	case summed && size > most:
		rec.LeftOut, rest = size, nil
	case summed:
		if err := checkSum(rest, sumLen); err != nil {
			return partition.Record{}, err
		}
		rest = rest[sumLen:]
	}
	if flags != wire.Flags(rec.Tombstone, rec.Expires != 0, pieced, summed) || rec.Tombstone && len(buf) > dataHeaderLen {
		return partition.Record{}, fmt.Errorf("%w: data record of %d bytes with flags %#x", ErrCorrupt, len(buf), flags)
	}
	rec.Value = rest
	return rec, nil
}

// checkSum checks a record that begins with the checksum of all that follows it, and has at least so many
// bytes.
func checkSum(buf []byte, least int) error {
	if len(buf) < least {
		return fmt.Errorf("%w: data record of %d bytes", ErrCorrupt, len(buf))
	}
	if want, got := binary.BigEndian.Uint32(buf), crc32.Checksum(buf[4:], castagnoli); got != want {
		return fmt.Errorf("%w: data record has CRC-32C %08x, should have %08x", ErrCorrupt, got, want)
	}
	return nil
}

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

// On disk, large values are kept in pieces. doc.go says why. A write that replaces such a value deletes its
// pieces. For that it has to know their number, and reads the old record. Most writes replace small values
// and must not pay for it.
//
// piecedKeys tells which writes have to look. It has a bit for each of a million groups of keys. The bit is
// set if a key of the group has, or had, a value in pieces. A write to any other group does not look.
// Example: with 10,000 large values one write to a small value in a hundred looks in vain.
type piecedKeys [1 << pieceGroupBits / 64]atomic.Uint64

const (
	pieceGroupBits = 20
	// pieceRoom is the most that a piece takes in a batch in addition to its bytes and the key.
	pieceRoom = 64
	// maxValue is longer than any value.
	maxValue = 64 << 20
)

// pieceGroup returns the group of a key.
func pieceGroup(key []byte) uint32 { return uint32(xxhash.Sum64(key) >> (64 - pieceGroupBits)) }

func (p *piecedKeys) add(group uint32) { p[group/64].Or(1 << (group % 64)) }

func (p *piecedKeys) has(group uint32) bool { return p[group/64].Load()&(1<<(group%64)) != 0 }

// readPiecedKeys fills piecedKeys when the store is opened.
func (s *Store) readPiecedKeys() error {
	from, to := appendPrefix(nil, nodeSlot, kindPieced), appendPrefix(nil, nodeSlot, kindPieced+1)
	return s.from.scan(from, to, func(k, _ []byte) (bool, error) {
		group := k[prefixLen:]
		if len(group) != 4 || binary.BigEndian.Uint32(group) >= 1<<pieceGroupBits {
			return false, unusable("a group of keys with large values is %x", group)
		}
		s.pieced.add(binary.BigEndian.Uint32(group))
		return true, nil
	})
}

// putPieces writes the value of a record in pieces, if it is large, and deletes the remaining pieces of the
// old value.
func (b *Batch) putPieces(s Slot, key []byte, rec *partition.Record) {
	group, number := pieceGroup(key), 0
	if size := b.store.piece; len(rec.Value) > size {
		// The group is written each time, because the batch that wrote it before may not have been committed.
		b.set(binary.BigEndian.AppendUint32(appendPrefix(b.key[:0], nodeSlot, kindPieced), group), nil)
		b.store.pieced.add(group)
		b.makeRoom(len(rec.Value) + (len(rec.Value)/size+8)*(len(key)+pieceRoom)) // with the record, and what follows
		for piece := range slices.Chunk(rec.Value, size) {
			b.key = appendPieceKey(b.key[:0], s, key, number)
			op := b.b.SetDeferred(len(b.key), pieceHeaderLen+len(piece))
			copy(op.Key, b.key)
			putPiece(op.Value, rec.Stamp, piece)
			b.check(op.Finish())
			number++
		}
	}
	if !b.store.pieced.has(group) {
		return
	}
	id := string(appendKey(b.key[:0], s, kindPieces, key))
	for old := b.piecesOf(s, key, id) - 1; old >= number; old-- {
		b.deleteKey(appendPieceKey(b.key[:0], s, key, old))
	}
	b.pieces[id] = number
}

// piecesOf returns how many pieces the value of a key has, with what the batch has changed so far.
func (b *Batch) piecesOf(s Slot, key []byte, id string) int {
	if n, ok := b.pieces[id]; ok {
		return n
	}
	rec, _, closer, err := b.store.Get(s, key, 0)
	closer.Close()
	if errors.Is(err, ErrCorrupt) {
		return b.store.numberOfPieces(maxValue)
	}
	b.check(err)
	return b.store.numberOfPieces(rec.LeftOut)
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
