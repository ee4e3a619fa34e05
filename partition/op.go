package partition

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"
)

// Op is one write of a client. The node that took it from the client sends it to the primary.
type Op struct {
	ID OpID
	// Term is the partition's term in the sender's map. A primary of another term refuses the operation. So
	// an attempt that arrives late has no effect.
	Term Term
	// Attempt counts how often this ID was sent, from 1.
	Attempt int
	// MadeAfter is a commit sequence of the partition that was known when ID was made. The operation can only
	// be in later entries. So a primary knows whether its log is long enough to find an earlier attempt.
	MadeAfter Seq
	Kind      OpKind
	Condition Condition // a restore may only have IfAbsent; see OpRestore
	Stamp     Stamp     // imports and restores: the record's own
	// Since is a ring version that the primary must have; 0: any. An import names the version at which its
	// node joined. From this version on, deletes leave tombstones, and new stamps are higher than all
	// imported ones.
	Since Version
	Key   []byte
	Value []byte
	TTL   time.Duration // how long the value will live from now on; 0: for ever
	// KeepEnd: the new value ends when the key's present value would, if that has an end. OpPut without a TTL
	// only. All peers must know it: see AddLevel.
	KeepEnd bool
	Add     Add // OpAdd only
}

// NeedsRecord reports whether the effect of the operation depends on the key's record.
func (o *Op) NeedsRecord() bool { return o.Kind != OpPut || !o.Condition.Always() || o.KeepEnd }

// Imports reports whether the operation brings a record that was written before, with its old stamp.
func (o *Op) Imports() bool { return o.Kind == OpImport || o.Kind == OpImportDelete }

// ImportOf returns the operation that brings a key's record into a partition. It has no effect if the
// partition has a later record. now is the time by the clock to which the record's end belongs. A value whose
// time is over counts as deleted. Carries all fields of partition.Record.
func ImportOf(key []byte, rec *Record, now Time) Op {
	if rec.Tombstone || rec.Expires != 0 && rec.Expires <= now {
		return Op{Kind: OpImportDelete, Key: key, Stamp: rec.Stamp}
	}
	op := Op{Kind: OpImport, Key: key, Stamp: rec.Stamp, Value: rec.Value}
	if rec.Expires != 0 {
		op.TTL = now.Until(rec.Expires)
	}
	return op
}

// OpKind says what an operation does.
type OpKind uint8

const (
	OpPut          OpKind = iota + 1 // set the value
	OpDelete                         // remove the key
	OpImport                         // set the value, unless the key has a later record or tombstone
	OpImportDelete                   // leave a tombstone, unless the key has a later record or tombstone
	OpSweep                          // remove the key's record if it is a tombstone
	OpRenew                          // give the value a new TTL; it stays as it is, with its stamp
	OpExpire                         // remove the key if its value's time is over
	// OpRestore is the OpImport of a client. It puts back a value of a backup, with its old stamp. With
	// Condition.IfAbsent it does not raise the stamps of other keys: if the old stamp is higher than a new
	// one would be, the value gets a new stamp, and only if the key has no value.
	OpRestore
	// OpAdd adds to the number that the key has as its value. A key without a value counts as 0, and only such
	// a key gets the TTL. The sum is made at the primary, so adds of one key need not wait for each other.
	// All peers must know it: see AddLevel.
	OpAdd
)

// Condition must hold for an operation to take effect. The latest state of the key decides. The zero
// Condition always holds.
type Condition struct {
	IfAbsent  bool    // the key must have no value (If-None-Match: *)
	IfPresent bool    // the key must have a value (If-Match: *)
	IfStamp   []Stamp // the key's value must have one of these stamps (If-Match); nil: any state will do
}

// Always reports whether the condition holds for every state of the key.
func (c Condition) Always() bool { return !c.IfAbsent && !c.IfPresent && c.IfStamp == nil }

// Holds reports whether the condition holds for a key. found: the key has a value, which has this stamp.
func (c Condition) Holds(found bool, stamp Stamp) bool {
	if c.IfAbsent && found || c.IfPresent && !found {
		return false
	}
	return c.IfStamp == nil || found && slices.Contains(c.IfStamp, stamp)
}

// Outcome of an operation that was carried out, or refused by its condition.
type Outcome struct {
	// Failed: the condition did not hold, an import found a later record, or an add would have led out of its
	// bounds. Nothing was changed.
	Failed bool
	// NoNumber: an OpAdd Failed because the key's value is not a number.
	NoNumber bool
	// Existed: the key had a value before. For a put without a condition false can be wrong, because it does
	// not read the key.
	Existed bool
	Stamp   Stamp // of the key's record after the operation (or as it is, if Failed); 0 if it has none
	Commit  Seq   // a commit sequence of the partition, for MadeAfter of later operations
	Sum     int64 // OpAdd only: the key's number after it (or as it is, if Failed)
}

// Info says which node answered an operation on a key, and which map it used.
type Info struct {
	Partition ID
	ServedBy  string  // name of the peer that answered as primary; empty if none did
	Version   Version // ring version of the map that was used; 0 if not known
	Commit    Seq     // as in Outcome
}

// Result is what a read of one key found. Record.Value may point into the store. So close the Result when the
// value is not needed any more.
type Result struct {
	Info
	Found  bool          // false: the key has no value, and Record is zero
	TTL    time.Duration // how long the value has still to live; 0: for ever
	Record Record
	Source io.Closer // keeps Record.Value valid until it is closed; nil if that is not necessary
}

// LeaveOut removes the value if it has more than most bytes.
func (r *Result) LeaveOut(most int) error {
	if len(r.Record.Value) <= most {
		return nil
	}
	r.Record.LeftOut = len(r.Record.Value)
	return r.Close()
}

// Detach appends the value to values, and closes the Result. Record.Value is then a part of values. Use it
// for a value that is kept for seconds, because an open Result keeps Pebble from deleting old memtables and
// files.
func (r *Result) Detach(values []byte) []byte {
	from := len(values)
	values = append(values, r.Record.Value...)
	r.Close()
	r.Record.Value = values[from:len(values):len(values)]
	return values
}

// Close gives the value back. The zero Result can be closed, too, and so can a closed one.
func (r *Result) Close() error {
	source := r.Source
	r.Record.Value, r.Source = nil, nil
	if source == nil {
		return nil
	}
	return source.Close()
}

// Request is one of many operations that are carried out together, with its outcome.
type Request struct {
	Read bool // read Op.Key; nothing else of Op counts
	Op   Op
	// Background marks bulk work, such as a restore, which the node may delay for other clients. It is not sent
	// to other nodes.
	Background bool

	// The answer. The caller closes Result. Err is the same as for a single operation.
	Outcome Outcome // of a write
	Result  Result  // of a read
	Err     error
}

// Record is the state of one key: a value, or the tombstone of a deleted key.
//
// To add a field, change all functions whose comment says "Carries all fields of partition.Record".
// ARCHITECTURE.md lists them.
type Record struct {
	Stamp     Stamp
	Tombstone bool
	Expires   Time // when the value ends; 0: never
	Value     []byte
	// LeftOut is the length of the value in bytes if the value was left out; 0: Value has the value. Large
	// values are left out because their readers must reserve memory first.
	LeftOut int
}

// KeyState is a key with its record; Found is false if the key has none.
type KeyState struct {
	Key   []byte
	Found bool
	Record
}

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

// Origin says which cluster a node's own copies came from when it joined another one, and the highest stamp
// that they had there. Records with later stamps were written by the node alone.
type Origin struct {
	Cluster ClusterID
	Stamp   Stamp
}

type clientKey struct{}

// ForClient returns a context for what a client has asked for. If that changes the cluster, all nodes then know
// the client.
func ForClient(ctx context.Context, client string) context.Context {
	return context.WithValue(ctx, clientKey{}, client)
}

// ClientOf returns the client that has asked for something; "" if a node does it by itself.
func ClientOf(ctx context.Context) string {
	client, _ := ctx.Value(clientKey{}).(string)
	return client
}

// Errors that nodes send each other. Each says whether the operation took effect. Wrap them, and add the
// reason.
var (
	// ErrUnavailable: nothing took effect, and nothing will. Try again later.
	ErrUnavailable = errors.New("unavailable, nothing took effect")
	// ErrNoSpace is an ErrUnavailable that lasts until a disk has more space. Trying again does not help.
	ErrNoSpace = fmt.Errorf("%w: out of space", ErrUnavailable)
	// ErrNodesMissing comes with ErrUnavailable or ErrUnknown. Trying again soon does not help, because an
	// operator has to start the missing nodes or give them up.
	ErrNodesMissing = errors.New("nodes are missing")
	// ErrNotPrimary: nothing took effect, because this node is not the partition's primary. Look at a newer
	// map.
	ErrNotPrimary = errors.New("not the primary, nothing took effect")
	// ErrOldID: this attempt did nothing, and the primary cannot tell whether an earlier one did. See
	// Op.MadeAfter.
	ErrOldID = errors.New("operation id too old")
	// ErrUnknown: the operation may have taken effect, or may take effect later.
	ErrUnknown = errors.New("outcome unknown")
)
