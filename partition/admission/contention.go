package admission

import (
	"sync"

	"github.com/cespare/xxhash/v2"
)

// Contention tracks which keys the transactions of one coordinator use. It tells a transaction which of its keys is
// hot, and makes large transactions with overlapping keys take turns (turns.go).
//
// The zero value is ready to use, and is safe for concurrent use.
type Contention struct {
	mu    sync.Mutex
	keys  map[uint64]*keyUse // by the key's hash
	queue []*turn            // the transactions that wait for a turn, oldest first
}

// keyUse counts the transactions that use a key.
type keyUse struct {
	hash  uint64
	users int

	// The remaining fields describe only the users that have called AwaitTurn, and lock the key.
	queued  []*turn // oldest first
	running int
	group   *turnGroup // the group of the newest; nil if there is none
}

// Contender is one attempt of a transaction, from Contention.Join until Leave.
type Contender struct {
	contention *Contention
	keys       []*keyUse // in the keys' order
	turn       *turn     // nil until AwaitTurn
}

// Join registers a transaction, which must call Leave exactly once. Its keys must be in ascending order.
func (c *Contention) Join(keys [][]byte) *Contender {
	hashes := make([]uint64, len(keys))
	for i, key := range keys {
		hashes[i] = xxhash.Sum64(key)
	}
	t := &Contender{contention: c, keys: make([]*keyUse, len(keys))}

	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys == nil {
		c.keys = make(map[uint64]*keyUse)
	}

	for i, hash := range hashes {
		use := c.keys[hash]
		if use == nil {
			use = &keyUse{hash: hash}
			c.keys[hash] = use
		}
		use.users++
		t.keys[i] = use
	}
	return t
}

// riskyMoveFactor is how many times the other keys' users a key needs to be hot, if an attempt that is decided there may
// well be wasted. TestMovedAnchorsKeepTheirGainsAndLossesAcrossShapesOfContention in package host shows its effects.
const riskyMoveFactor = 3

// HotKey returns the index of the key that the transaction should not lock. That is 0, the lowest key, unless the other
// transactions use another key more than all the rest together. Deciding at such a key (see package txn) is pointless
// unless it removes the transaction's one bottleneck.
//
// A bare majority is not enough if the attempt may lock the rest in vain. That happens if the operation on the hot key
// fails, which mayFail reports as possible, or if two of the rest are contended too, so that attempts yield to each other.
func (t *Contender) HotKey(mayFail func(index int) bool) int {
	t.contention.mu.Lock()
	defer t.contention.mu.Unlock()

	all, contendedKeys := 0, 0
	for _, use := range t.keys {
		all += use.users - 1
		if use.users > 1 {
			contendedKeys++
		}
	}

	for i, use := range t.keys {
		users, factor := use.users-1, 1
		if contendedKeys > 2 || mayFail(i) {
			factor = riskyMoveFactor
		}
		if users > factor*(all-users) {
			return i
		}
	}
	return 0
}

// Leave ends the transaction's use of its keys. wasWasteful reports that it failed, or spent much work on conflicts.
func (t *Contender) Leave(wasWasteful bool) {
	c := t.contention
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, use := range t.keys {
		use.users--
		if use.users == 0 {
			delete(c.keys, use.hash)
		}
	}

	if t.turn != nil {
		c.endTurnLocked(t.turn, wasWasteful)
	}
}
