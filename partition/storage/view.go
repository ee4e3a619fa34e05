package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"pipelinedht/partition"
	"pipelinedht/partition/wire"
)

// source answers reads. It is an engine, or the content of one at some moment.
type source interface {
	// get returns the value of a key. It is valid until closer is closed, which is never nil.
	get(key []byte) (val []byte, closer io.Closer, found bool, err error)
	// scan calls f with the keys from lower on and below upper, ascending, and their values, as they stood
	// when it was called, until f returns false. All keys are of one slot. Both slices are valid only during
	// the call.
	scan(lower, upper []byte, f func(k, v []byte) (more bool, err error)) error
}

// noCloser is a closer that does nothing.
type noCloser struct{}

func (noCloser) Close() error { return nil }

// reader reads copies, from the present state (Store) or from a View.
type reader struct {
	from    source
	failure *failure
}

// View is the content of one copy at one moment. It costs the space of all that is overwritten or deleted
// while it is open, so close it soon, and before its Store.
type View struct {
	reader
	closer io.Closer
}

// View opens a view of a copy at the present moment. It shows no other slot.
func (s *Store) View(slot Slot) *View {
	from, closer := s.engine.view(slot)
	return &View{reader{from, s.failure}, closer}
}

// Position returns where the copy stood, or ErrNoReplica if it did not exist.
func (v *View) Position(s Slot) (partition.Position, error) { return v.position(s) }

// Close ends the view. It must not be used any more.
func (v *View) Close() error {
	if err := v.closer.Close(); err != nil {
		return fmt.Errorf("close view: %w", err)
	}
	return nil
}

// readError says where reading failed.
func readError(s Slot, key []byte, err error) error {
	what, damaged := damage(err)
	switch {
	case damaged && s == nodeSlot:
		return unusable("key %q: %w", key, what) // without its directory no copy is found
	case damaged:
		err = fmt.Errorf("%w: %w", ErrCorrupt, what)
	}
	return fmt.Errorf("slot %d, key %q: %w", s, key, err)
}

// value reads one of the node's own keys. The result is the caller's.
func (r reader) value(key []byte) ([]byte, bool, error) {
	if err := r.failure.err(); err != nil {
		return nil, false, err
	}
	v, closer, found, err := r.from.get(key)
	if err != nil {
		return nil, false, readError(nodeSlot, key, err)
	}
	defer closer.Close()
	if !found {
		return nil, false, nil
	}
	return append([]byte{}, v...), true, nil
}

// scan is source.scan.
func (r reader) scan(lower, upper []byte, f func(k, v []byte) (more bool, err error)) error {
	if err := r.failure.err(); err != nil {
		return err
	}
	return r.from.scan(lower, upper, f)
}

// Get reads the record of key, live or tombstone. A value of more than most bytes may be left out, and then
// takes no memory. The record's value is valid until closer is closed, which must happen in every case.
// closer is never nil. ErrCorrupt means that the record is damaged.
func (r reader) Get(s Slot, key []byte, most int) (rec partition.Record, found bool, closer io.Closer, err error) {
	rec, found, closer, err = r.get(s, key, most)
	if rec.LeftOut == 0 || rec.LeftOut > most {
		return rec, found, closer, err
	}
	closer.Close()
	value := make([]byte, 0, rec.LeftOut)
	for piece := 0; err == nil && len(value) < rec.LeftOut; piece++ {
		value, err = r.appendPiece(value, s, key, piece, rec.Stamp)
	}
	if err != nil {
		return partition.Record{}, false, noCloser{}, readError(s, key, err)
	}
	rec.Value, rec.LeftOut = value, 0
	return rec, found, noCloser{}, nil
}

// get reads the data record of a key, without the pieces of its value.
func (r reader) get(s Slot, key []byte, most int) (rec partition.Record, found bool, closer io.Closer, err error) {
	if err := r.failure.err(); err != nil {
		return partition.Record{}, false, noCloser{}, err
	}
	buf := keyBuffers.Get().(*[]byte)
	*buf = appendKey((*buf)[:0], s, kindData, key)
	val, closer, found, err := r.from.get(*buf)
	keyBuffers.Put(buf)
	if err == nil && found {
		if rec, err = decodeData(val, most); err == nil {
			return rec, true, closer, nil
		}
		closer.Close()
	}
	if err != nil {
		err = readError(s, key, err)
	}
	return partition.Record{}, false, noCloser{}, err
}

// Get is reader.Get, also while the value is being replaced by another one.
func (s *Store) Get(slot Slot, key []byte, most int) (rec partition.Record, found bool, closer io.Closer, err error) {
	rec, found, closer, err = s.reader.Get(slot, key, most)
	if !errors.Is(err, ErrCorrupt) {
		return rec, found, closer, err
	}
	// Between two pieces the value may have been replaced by another one. In a view nothing changes.
	v := s.View(slot)
	if rec, found, closer, err = v.Get(slot, key, most); found {
		return rec, found, bothClosers{closer, v}, err
	}
	v.Close()
	return rec, found, closer, err
}

type bothClosers struct{ first, second io.Closer }

func (c bothClosers) Close() error { return errors.Join(c.first.Close(), c.second.Close()) }

// Keys calls f with the keys from one on, ascending, and their records, live and tombstones, as they stood
// when Keys was called, until f returns false. Large values are left out. Key and record are valid only
// during the call. ErrCorrupt means that a record is damaged. f has then seen the keys before it.
func (r reader) Keys(s Slot, from []byte, f func(key []byte, rec partition.Record) bool) error {
	return r.KeysBetween(s, from, nil, f)
}

// KeysBetween is Keys for the keys below to; nil: all. Stopping in f would cost more: to find the first key
// beyond the range, Pebble walks all deleted keys in front of it, and reads its block.
func (r reader) KeysBetween(s Slot, from, to []byte, f func(key []byte, rec partition.Record) bool) error {
	return r.keys(s, kindData, from, to, func(key, v []byte) (bool, error) {
		rec, err := decodeData(v, 0)
		if err != nil {
			return false, readError(s, key, err)
		}
		return f(key, rec), nil
	})
}

// Tombstones calls f with the keys above after (all, if after is empty) whose record is a tombstone,
// ascending, until f returns false. It does not read the other keys. A key is valid only during the call.
func (r reader) Tombstones(s Slot, after []byte, f func(key []byte) bool) error {
	return r.keys(s, kindTombstones, KeyAfter(after), nil, func(key, _ []byte) (bool, error) {
		rec, found, closer, err := r.Get(s, key, 0)
		if err != nil {
			return false, err
		}
		more := !found || !rec.Tombstone || f(key)
		return more, closer.Close()
	})
}

// Expiries calls f with the keys whose value ends at from or later, and before to, the earliest first, until f
// returns false or an error. Some of these keys are gone by now, or have another value. A key is valid only
// during the call.
func (r reader) Expiries(s Slot, from, to partition.Time, f func(at partition.Time, key []byte) (more bool, err error)) error {
	return r.scan(appendExpiryKey(nil, s, from, nil), appendExpiryKey(nil, s, to, nil), func(k, _ []byte) (bool, error) {
		if len(k) < prefixLen+8 {
			return false, fmt.Errorf("slot %d: %w: expiry key of %d bytes", s, ErrCorrupt, len(k))
		}
		return f(partition.Time(binary.BigEndian.Uint64(k[prefixLen:])), k[prefixLen+8:])
	})
}

// KeyAfter returns the lowest key above one, or the lowest of all if that is empty.
func KeyAfter(key []byte) []byte {
	if len(key) == 0 {
		return nil
	}
	return append(bytes.Clone(key), 0)
}

// keys calls f with the entries of a kind, from a key on and below to; nil: to the last one.
func (r reader) keys(s Slot, kind byte, from, to []byte, f func(key, v []byte) (more bool, err error)) error {
	upper := appendPrefix(nil, s, kind+1)
	if to != nil {
		upper = appendKey(upper[:0], s, kind, to)
	}
	return r.scan(appendKey(nil, s, kind, from), upper, func(k, v []byte) (bool, error) {
		return f(k[prefixLen:], v)
	})
}

// Log calls f with the log records above after, ascending, until f returns false. A record's key is valid
// only during the call.
func (r reader) Log(s Slot, after partition.Seq, f func(partition.LogRecord) bool) error {
	return r.log(s, after, func(rec partition.LogRecord, _ partition.Seq) (bool, error) { return f(rec), nil })
}

// log is Log with the commit sequence of each record.
func (r reader) log(s Slot, after partition.Seq, f func(partition.LogRecord, partition.Seq) (bool, error)) error {
	return r.scan(appendLogKey(nil, s, after+1), appendPrefix(nil, s, kindLog+1), func(k, v []byte) (bool, error) {
		if len(k) != logKeyLen {
			return false, fmt.Errorf("slot %d: %w: log key of %d bytes", s, ErrCorrupt, len(k))
		}
		var rec partition.LogRecord
		var commit partition.Seq
		c := wire.Decoder(v)
		codeLogRecord(&c, &rec, &commit)
		rec.ID.Seq = partition.Seq(binary.BigEndian.Uint64(k[prefixLen:]))
		if c.End() != nil {
			return false, fmt.Errorf("slot %d: %w: log record %d: %x", s, ErrCorrupt, rec.ID.Seq, v)
		}
		return f(rec, commit)
	})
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
	err = r.log(s, 0, func(rec partition.LogRecord, commit partition.Seq) (bool, error) {
		if !pos.Extend(&rec) {
			return false, fmt.Errorf("slot %d: %w: log record %s after %s", s, ErrCorrupt, rec.ID, pos.Last)
		}
		pos.Commit = max(pos.Commit, commit)
		return true, nil
	})
	return pos, err
}

// Verify reads all of a copy, with its log. ErrCorrupt means that it is damaged.
func (r reader) Verify(s Slot) error {
	return r.scan(appendPrefix(nil, s, 0), appendPrefix(nil, s, kindEnd), func(k, v []byte) (bool, error) {
		var err error
		switch k[prefixLen-1] {
		case kindData:
			_, err = decodeData(v, maxValue)
		case kindPieces:
			err = checkSum(v, pieceHeaderLen)
		}
		if err != nil {
			err = readError(s, k, err)
		}
		return err == nil, err
	})
}
