package wire

import (
	"context"
	"sync"
)

// MaxCopied is the largest part of a body, in bytes, that is copied for sending. A larger one is sent in place.
const MaxCopied = 64 << 10

func Length(body [][]byte) (n int) {
	for _, part := range body {
		n += len(part)
	}
	return n
}

// bodyPool pools the buffers of large bodies, as *[]byte.
var bodyPool sync.Pool

// NewBody returns a buffer for an incoming body. It may be a reused one, so it is not zeroed.
func NewBody(size int) []byte {
	if size > MaxCopied {
		if b, _ := bodyPool.Get().(*[]byte); b != nil && cap(*b) >= size && cap(*b) <= size+size/8 {
			return (*b)[:size]
		}
	}
	return make([]byte, size)
}

// Release returns the buffer of a response to the pool. Calling it is optional, but without it, zeroing and collecting
// the buffers of large responses takes as long as copying them.
func Release(body []byte) {
	if cap(body) > MaxCopied {
		bodyPool.Put(&body)
	}
}

// BacklogKey is the context key under which the transport stores the Backlog of a request's connection.
type BacklogKey struct{}

// Backlog is the send queue of a connection.
type Backlog interface{ QueuedBytes() int }

// QueuedBytes returns how many bytes wait to be sent on the connection of the request in ctx, or 0 if that is unknown.
func QueuedBytes(ctx context.Context) int {
	backlog, ok := ctx.Value(BacklogKey{}).(Backlog)
	if !ok {
		return 0
	}
	return backlog.QueuedBytes()
}
