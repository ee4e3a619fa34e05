package client

import (
	"context"
	"net"
	"net/http/httptrace"
	"sync"
	"sync/atomic"
	"time"
)

// handoffs keeps the cancellation of one request from ending another.
//
// If a response has no body, net/http hands its connection to the next request before it delivers the response. A
// cancellation of either closes the connection, and the other request fails with an error that is not its own. So here a
// request writes to a connection only when the previous one has returned, and takes another if it finds it closed.
type handoffs struct {
	mu       sync.Mutex
	released map[net.Conn]chan struct{} // of the connections whose requests have not returned
}

// connUse is one request's use of a connection.
type connUse struct {
	conn      net.Conn // nil unless it is held
	released  chan struct{}
	wasClosed bool // before the request could write to it
}

func newHandoffs() *handoffs { return &handoffs{released: make(map[net.Conn]chan struct{})} }

// trace returns the context for a request, which has to call release when it returns. sent is set once the request may
// reach the node.
func (h *handoffs) trace(ctx context.Context, use *connUse, sent *atomic.Bool) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { h.release(use) }, // net/http may try several
		GotConn: func(got httptrace.GotConnInfo) {
			h.acquire(use, got)
			if !use.wasClosed {
				sent.Store(true)
			}
		},
	})
}

// acquire waits until the previous request has returned. That has its response already, so even a cancelled one may wait.
func (h *handoffs) acquire(use *connUse, got httptrace.GotConnInfo) {
	use.conn = got.Conn
	use.released = make(chan struct{})
	h.mu.Lock()
	previous := h.released[use.conn]
	h.released[use.conn] = use.released
	h.mu.Unlock()

	if previous != nil {
		<-previous
	}
	use.wasClosed = got.Reused && use.conn.SetWriteDeadline(time.Time{}) != nil // which fails only then
}

// release lets the next request use the connection, if this one holds any.
func (h *handoffs) release(use *connUse) {
	if use.conn == nil {
		return
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.released[use.conn] == use.released {
		delete(h.released, use.conn)
	}
	close(use.released)
	*use = connUse{}
}
