package client

import (
	"context"
	"net"
	"net/http/httptrace"
	"sync"
	"time"
)

// handoffs prevents the cancellation of one request from failing another.
//
// If a response has no body, net/http gives the connection to the next request before it delivers the response.
// Cancelling either request then closes the connection, and the other request fails too. So handoffs makes a request
// wait until the connection's previous request has returned. If the connection is closed by then, the request uses
// another one.
type handoffs struct {
	mu       sync.Mutex
	released map[net.Conn]chan struct{} // each channel is closed when the connection's latest request returns
}

// connUse is one request's use of a connection.
type connUse struct {
	conn      net.Conn // nil if the request holds no connection
	released  chan struct{}
	wasClosed bool // the connection was closed before the request could write to it
}

func newHandoffs() *handoffs { return &handoffs{released: make(map[net.Conn]chan struct{})} }

// trace returns a context that makes a request acquire its connection before writing. The caller must call release when
// the request returns. onSend is called when the request may reach the node.
func (h *handoffs) trace(ctx context.Context, use *connUse, onSend func()) context.Context {
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn: func(string) { h.release(use) }, // net/http may try several connections
		GotConn: func(got httptrace.GotConnInfo) {
			h.acquire(use, got)
			if !use.wasClosed {
				onSend()
			}
		},
	})
}

// acquire waits until the connection's previous request has returned. That request already has its response, so the
// wait is short and need not be cancellable.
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
	use.wasClosed = got.Reused && use.conn.SetWriteDeadline(time.Time{}) != nil // fails only on a closed connection
}

// release lets the next request use the connection. It does nothing if use holds no connection.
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
