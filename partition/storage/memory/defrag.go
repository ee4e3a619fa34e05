package memory

import (
	"bytes"
	"slices"
)

const (
	// thinShare is the limit for thin chunks. A chunk is thin if its records take no more than this part of
	// its slots, one half.
	thinShare = 2
	// worthMoving is the least number of bytes that moving records must give back. It must also be an eighth
	// of all.
	worthMoving = 8 << 20
)

// Thin finds the chunks that deletes have left with few records, and lets them take no more. It returns false
// if there are too few to be worth the work. Otherwise Map.Move moves their records, and then their memory is
// given back.
func (a *Arena) Thin() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	isThin := func(c *chunk) bool { return c.live*c.size*thinShare <= c.carved }
	unused := 0
	for _, chunks := range a.withRoom {
		for _, c := range chunks {
			if isThin(c) {
				unused += c.carved - c.live*c.size
			}
		}
	}
	if unused < max(worthMoving, int(a.held.Load())/8) {
		return false
	}
	for i, chunks := range a.withRoom {
		a.withRoom[i] = slices.DeleteFunc(chunks, func(c *chunk) bool {
			c.thin.Store(isThin(c))
			return c.thin.Load()
		})
	}
	return true
}

// isThin reports whether a record should move to another chunk.
func (a *Arena) isThin(r ref) bool {
	c, _ := a.at(r)
	return c.thin.Load()
}

// moveRecords is how many records Move looks at while readers wait, which takes some 50 us.
const moveRecords = 256

// Move moves records out of thin chunks (see Arena.Thin), for a few keys from lower on. next is the key to go
// on from, or nil at the end. An error means that the machine is out of memory. Nothing is lost then.
func (m *Map) Move(lower []byte) (next []byte, err error) {
	m.Lock()
	defer m.Unlock()
	var refs [moveRecords]ref
	n := 0
	trees := m.shards.between(lower, nil)
	for i := range trees {
		trees[i].ascend(trees[i].root, lower, nil, func(r ref) bool {
			refs[n] = r
			n++
			return n < len(refs)
		})
		if n == len(refs) {
			next = append(bytes.Clone(m.arena.key(refs[n-1])), 0)
			break
		}
	}
	for _, r := range refs[:n] {
		if m.arena.isThin(r) {
			if err := m.Set(m.arena.record(r)); err != nil {
				return nil, err
			}
		}
	}
	return next, nil
}
