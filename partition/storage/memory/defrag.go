package memory

import (
	"bytes"
	"slices"
)

const (
	// sparseDivisor is the limit for thin chunks. A chunk is thin if its records take no more than this part of
	// its slots, one half.
	sparseDivisor = 2
	// minDefragBytes is the least number of bytes that moving records must give back. It must also be an eighth
	// of all.
	minDefragBytes = 8 << 20
)

// MarkSparse finds the chunks that deletes have left with few records, and lets them take no more. It returns false
// if there are too few to be worth the work. Otherwise Map.Defragment moves their records, and then their memory is
// given back.
func (a *Arena) MarkSparse() bool {
	a.mu.Lock()
	defer a.mu.Unlock()
	isSparse := func(c *chunk) bool { return c.live*c.slotSize*sparseDivisor <= c.highWater }
	unused := 0
	for _, chunks := range a.partial {
		for _, c := range chunks {
			if isSparse(c) {
				unused += c.highWater - c.live*c.slotSize
			}
		}
	}
	if unused < max(minDefragBytes, int(a.residentBytes.Load())/8) {
		return false
	}
	for i, chunks := range a.partial {
		a.partial[i] = slices.DeleteFunc(chunks, func(c *chunk) bool {
			c.sparse.Store(isSparse(c))
			return c.sparse.Load()
		})
	}
	return true
}

// inSparseChunk reports whether a record should move to another chunk.
func (a *Arena) inSparseChunk(r ref) bool {
	c, _ := a.at(r)
	return c.sparse.Load()
}

// defragBatch is how many records Move looks at while readers wait, which takes some 50 us.
const defragBatch = 256

// Defragment moves records out of thin chunks (see Arena.MarkSparse), for a few keys from lower on. next is the key to go
// on from, or nil at the end. An error means that the machine is out of memory. Nothing is lost then.
func (m *Map) Defragment(lower []byte) (next []byte, err error) {
	m.Lock()
	defer m.Unlock()
	var refs [defragBatch]ref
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
		if m.arena.inSparseChunk(r) {
			if err := m.Set(m.arena.record(r)); err != nil {
				return nil, err
			}
		}
	}
	return next, nil
}
