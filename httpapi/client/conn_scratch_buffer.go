package client

import (
	"slices"
	"sync"
	"sync/atomic"
)

// scratchBuffer is reusable memory for a response body that is discarded after parsing. Such a body would otherwise be
// half of the memory that a listing allocates.
type scratchBuffer struct {
	bytes []byte
	inUse atomic.Bool // an attempt has taken the buffer; hedged attempts of one call run concurrently
}

var scratchBuffers = sync.Pool{New: func() any { return new(scratchBuffer) }}

func newScratchBuffer() *scratchBuffer { return scratchBuffers.Get().(*scratchBuffer) }

// take returns size bytes with arbitrary contents. It allocates them if b is nil or already in use.
func (b *scratchBuffer) take(size int) []byte {
	if b == nil || b.inUse.Swap(true) {
		return make([]byte, size)
	}
	b.bytes = slices.Grow(b.bytes, size)
	return b.bytes[:size]
}

// release returns b to the pool. The caller must no longer use the response body.
func (b *scratchBuffer) release() {
	b.inUse.Store(false)
	scratchBuffers.Put(b)
}
