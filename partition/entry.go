package partition

import (
	"cmp"
	"fmt"
)

// Seq is the number of an entry in its partition: 1, 2, 3, without gaps. As a position it stands for this
// entry and all entries before it.
type Seq uint64

// EntryID names an entry of a partition for ever. Two logs that both have an entry with the same ID are equal
// up to it.
type EntryID struct {
	Term Term
	Seq  Seq
}

// Compare orders IDs by term, then by sequence: -1, 0 or +1.
func (id EntryID) Compare(other EntryID) int {
	return cmp.Or(cmp.Compare(id.Term, other.Term), cmp.Compare(id.Seq, other.Seq))
}

// String returns term and sequence, as in 7/300.
func (id EntryID) String() string { return fmt.Sprintf("%d/%d", id.Term, id.Seq) }

// EntryKind says what an entry does to its key.
type EntryKind uint8

const (
	EntryPut       EntryKind = iota + 1 // sets the key's record
	EntryDelete                         // removes the key's record
	EntryTombstone                      // replaces the key's record by a tombstone
)

// Entry is one write of a partition, as the primary sends it to the copies.
type Entry struct {
	LogRecord
	Value   []byte // EntryPut only
	Expires Time   // when the value ends; 0: never
	// Ended is the end of the key's last value, if it is known. The store has a list of values by their end,
	// and removes the last value from it. Otherwise a session that is renewed with each request would be in
	// the list a thousand times.
	Ended Time
}

// State returns what the entry makes of its key. Carries all fields of partition.Record.
func (e *Entry) State() KeyState {
	s := KeyState{Key: e.Key}
	switch e.Kind {
	case EntryPut:
		s.Found, s.Record = true, Record{Stamp: e.Stamp, Expires: e.Expires, Value: e.Value}
	case EntryTombstone:
		s.Found, s.Record = true, Record{Stamp: e.Stamp, Tombstone: true}
	}
	return s
}

// LogRecord is an entry without its value, as a copy's log keeps it.
type LogRecord struct {
	ID   EntryID
	Kind EntryKind
	// Import: Stamp is an old one. It was given by another cluster, or to the same value before. It does not
	// count for the stamps of this partition.
	Import bool
	// Existed is as in Outcome. A repeated operation gets its outcome from this field, Stamp and Kind.
	Existed bool
	Op      OpID  // the operation that made the entry
	Sum     int64 // as in Outcome; 0 unless the operation was an OpAdd
	Stamp   Stamp
	Key     []byte
}

// EntryOverhead is what Size adds to the key and the value. The real overhead in a message is smaller.
const EntryOverhead = 96

// Size returns about how many bytes the entry takes in memory or in a message.
func (e *Entry) Size() int { return len(e.Key) + len(e.Value) + EntryOverhead }
