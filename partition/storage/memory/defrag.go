package memory

import (
	"bytes"
	"cmp"
	"slices"
)

const (
	// A chunk is sparse if at most 1/sparseDivisor of its slots are in use.
	sparseDivisor = 2
	// Defragmenting must release at least minDefragBytes, and an eighth of the arena, to be worth the work.
	minDefragBytes = 8 << 20
	// When memory is short, it is enough to release 1/surplusDivisor of the arena.
	surplusDivisor = 32
)

// MarkSparse marks the chunks that deletes have left sparse, so that they take no new records. It returns false, and
// marks none, if too little would be gained. Otherwise call Map.Defragment on all maps to empty these chunks.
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

	a.mark(isSparse)
	return true
}

// MarkSurplus is MarkSparse for an arena that is short of memory. Deleting one replica in three leaves no chunk half
// empty, because the replicas share the chunks. So MarkSurplus marks the emptiest chunks of each size class, as many
// as the free slots of the others can absorb. Moving their records takes no additional memory.
func (a *Arena) MarkSurplus() bool {
	a.mu.Lock()
	defer a.mu.Unlock()

	surplus := make(map[*chunk]bool)
	gain := 0
	for _, chunks := range a.partial {
		free := 0
		for _, c := range chunks {
			free += c.highWater - c.live*c.slotSize
		}
		for _, c := range slices.SortedFunc(slices.Values(chunks), func(x, y *chunk) int { return cmp.Compare(x.live, y.live) }) {
			if c.highWater <= free { // the chunk's own free slots go, and its records fill others
				free -= c.highWater
				gain += c.highWater
				surplus[c] = true
			}
		}
	}
	if gain <= int(a.residentBytes.Load())/surplusDivisor {
		return false
	}

	a.mark(func(c *chunk) bool { return surplus[c] })
	return true
}

func (a *Arena) mark(isSparse func(*chunk) bool) {
	for i, chunks := range a.partial {
		a.partial[i] = slices.DeleteFunc(chunks, func(c *chunk) bool {
			c.sparse.Store(isSparse(c))
			return c.sparse.Load()
		})
	}
}

func (a *Arena) inSparseChunk(r ref) bool {
	c, _ := a.at(r)
	return c.sparse.Load()
}

// defragBatch is how many records one call of Defragment examines. Readers wait meanwhile, for some 50 us.
const defragBatch = 256

// Defragment moves records out of sparse chunks (see Arena.MarkSparse), for a few keys from lower on. next is the key
// to resume from, or nil at the end. An error means that the machine is out of memory; nothing is lost then.
func (m *Map) Defragment(lower []byte) (next []byte, err error) {
	m.Lock()
	defer m.Unlock()

	var refs [defragBatch]ref
	n := 0
	m.shards.ascend(lower, nil, func(r ref) bool {
		refs[n] = r
		n++
		return n < len(refs)
	})
	if n == len(refs) {
		next = append(bytes.Clone(m.arena.key(refs[n-1])), 0)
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
