package partition

import (
	"io"
	"time"
)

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
func (r *Result) LeaveOut(maxBytes int) error {
	if len(r.Record.Value) <= maxBytes {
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
