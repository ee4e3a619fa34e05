package admission

import (
	"slices"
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
	hash      uint64
	users     int
	isFailing bool // the key's operation failed in the last transaction that returned results

	// The remaining fields describe only the users that have called AwaitTurn, and lock the key.
	queued  []*turn // oldest first
	running int
	group   *turnGroup // the group of the newest; nil if there is none
}

// Contender is one attempt of a transaction, from Contention.Join until Leave.
type Contender struct {
	contention *Contention
	keys       []*keyUse // in the keys' order
	hotKey     int
	turn       *turn // nil until AwaitTurn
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
		t.keys[i] = use
	}

	t.hotKey = hotKey(t.keys)
	for _, use := range t.keys {
		use.users++
	}
	return t
}

// These are how many times the other keys' users a key needs to be hot, if a bare majority is not enough (see hotKey).
// TestMovedAnchorsKeepTheirGainsAndLossesAcrossShapesOfContention in package host shows their effects.
const (
	marginIfFailing   = 4
	marginIfContended = 3
)

// hotKey returns the index of the key that has more users than all other keys together, or 0 if there is none. Deciding
// at another key than the lowest costs a copy of the receipt and may cost the attempt (see package txn), so it is
// pointless unless it removes the transaction's bottleneck.
//
// A bare majority is not enough if the attempt is likely to lock its other keys in vain. That happens if the hot key's
// operation fails, as in a sold-out shop, or if two other keys are contended too, so that attempts yield to each other.
func hotKey(keys []*keyUse) int {
	all, contendedKeys := 0, 0
	for _, use := range keys {
		all += use.users
		contendedKeys += min(use.users, 1)
	}

	isHot := func(use *keyUse) bool {
		others := all - use.users
		if use.isFailing {
			others *= marginIfFailing
		} else if contendedKeys > 2 {
			others *= marginIfContended
		}
		return use.users > others
	}
	return max(slices.IndexFunc(keys, isHot), 0)
}

// NoteResult records whether a transaction's operation on a key has failed, for as long as other transactions use the key.
func (c *Contention) NoteResult(key []byte, failed bool) {
	hash := xxhash.Sum64(key)
	c.mu.Lock()
	defer c.mu.Unlock()
	if use := c.keys[hash]; use != nil {
		use.isFailing = failed
	}
}

// HotKey returns the index of the key that the transaction should not lock, judging by the other transactions at Join. It
// is 0, the lowest key, unless another key is more contended than all the rest.
func (t *Contender) HotKey() int { return t.hotKey }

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
