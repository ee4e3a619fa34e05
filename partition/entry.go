package partition

import (
	"cmp"
	"fmt"
)

// Seq is the sequence number of an entry in its partition: 1, 2, 3, without gaps. As a log position it includes all
// earlier entries.
type Seq uint64

// EntryID identifies an entry of a partition. Two logs that have an entry with the same ID are equal up to it, as by
// Raft's log matching property.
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

// Entry is one write of a partition, as the primary replicates it.
type Entry struct {
	LogRecord
	Value   []byte // EntryPut only
	Expires Time   // 0 means no expiry
	// PreviousExpiry is the expiry of the key's previous value, if known, so that the store can remove that value from its
	// expiry index. Otherwise a session that is renewed with each request would be indexed a thousand times.
	PreviousExpiry Time
}

// State returns the state of the key after the entry.
func (e *Entry) State() KeyState {
	s := KeyState{Key: e.Key}
	switch e.Kind {
	case EntryPut:
		s.Found = true
		s.Record = Record{Timestamp: e.Timestamp, Expires: e.Expires, Value: e.Value}
	case EntryTombstone:
		s.Found = true
		s.Record = Record{Timestamp: e.Timestamp, Tombstone: true}
	}
	return s
}

// LogRecord is an entry without its value, as a replica's log stores it.
type LogRecord struct {
	ID   EntryID
	Kind EntryKind
	// KeepsTimestamp means that the entry reuses an existing timestamp, from another cluster or an earlier write of the same
	// value. It does not advance this partition's timestamps.
	KeepsTimestamp bool
	// Existed means that the key had a value before the write, as reported in Outcome.Existed. The response to a retry
	// is rebuilt from this field, Timestamp and Kind.
	Existed   bool
	Op        OpID  // the operation that made the entry
	Sum       int64 // the counter's new value after an OpAdd; otherwise 0
	Timestamp Timestamp
	Key       []byte
}

// EntryOverhead is the number of bytes that Entry.Size counts in addition to the key and the value. The real overhead
// in a message is smaller.
const EntryOverhead = 96

// Size estimates how many bytes the entry takes in memory or in a message.
func (e *Entry) Size() int { return len(e.Key) + len(e.Value) + EntryOverhead }
