package partition

import "slices"

// Wait is a long poll that ends when a key reaches a given state.
type Wait struct {
	Key []byte
	// Absent waits until the key has no value. Otherwise the wait ends when the key's version is not in Not, where 0
	// stands for no value. So Not = [0] waits for any value, and Not = [1700000000000000] until that version is
	// replaced or deleted.
	Absent bool
	Not    []Timestamp
	// Writes means that the client will write when woken, as when it acquires a lock. Such clients are woken one at
	// a time, in FIFO order.
	Writes bool

	// Place is the client's position in the queue of waiting writers at the primary of Term. A woken client whose write
	// loses the race waits again with the same Wait, and so keeps its position. The router and the primary set both
	// fields.
	Place uint64
	Term  Term
}

// Holds reports whether a key with this version ends the wait; 0 stands for no value.
func (w *Wait) Holds(stamp Timestamp) bool {
	if w.Absent {
		return stamp == 0
	}
	return !slices.Contains(w.Not, stamp)
}
