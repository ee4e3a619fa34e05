package partition

import (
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
