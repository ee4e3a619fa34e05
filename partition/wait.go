package partition

import "slices"

// Wait is a state of a key that a client waits for.
type Wait struct {
	Key []byte
	// Absent: the client waits until the key has no value. Otherwise it waits until the key's stamp is none
	// of those in Not. The stamp of a key without a value is 0. Examples: Not = [0] waits for any value. Not
	// = [1700000000000000] waits until this version is replaced or deleted.
	Absent bool
	Not    []Stamp
	// Writes: the client will write then. Such clients are woken one at a time, in the order in which they
	// came.
	Writes bool

	// Place is the client's place in that queue, at the primary of Term. A client may be woken, and find that
	// its write came too late. Then it waits again with the same Wait, and gets its place back. The router
	// and the primary set both fields.
	Place uint64
	Term  Term
}

// Holds reports whether the client has waited for a key with this stamp; 0: a key without a value.
func (w *Wait) Holds(stamp Stamp) bool {
	if w.Absent {
		return stamp == 0
	}
	return !slices.Contains(w.Not, stamp)
}
