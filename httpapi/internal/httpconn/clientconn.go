package httpconn

import (
	"bufio"
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/admission"
	"pipelinedht/partition/kv"
)

// clientConn is a client connection. The fast path and net/http take turns reading from it.
type clientConn struct {
	net.Conn
	admission.Client
	server *Server

	// state is an http.ConnState: StateNew before the first request, StateActive during a request, and StateIdle
	// between requests. StateClosed is final: the server is closing ("dismissing") the connection, and executes no more
	// of its requests.
	state     atomic.Int32
	idleSince atomic.Int64 // when the connection became new or idle, in Unix nanoseconds
	// writingSince and readingSince hold the start of the current response write or body read, in Unix nanoseconds, or
	// 0 if none is in progress. Eviction and admission control use them to find stalled clients.
	writingSince, readingSince atomic.Int64
	// bytesTransferred counts the response bytes written, plus the request body bytes read by net/http.
	bytesTransferred atomic.Int64

	identity kv.Identity

	connected        context.Context // done when the client disconnects, but not when a read deadline passes
	markDisconnected context.CancelFunc

	// dismissalStatus is the HTTP status to send when closing the idle connection (see dismissal.go), or 0 to send
	// nothing. It is written only in StateActive.
	dismissalStatus int
	hasHadRequest   bool          // a request has arrived, so dismissalStatus is valid
	isMultiplexed   bool          // a muxConn serves this connection; written only in StateActive
	dismissOnce     sync.Once     // starts sendDismissal
	dismissalSent   chan struct{} // closed when sendDismissal returns

	responseUnfinished atomic.Bool // an HTTP/1.0 response is incomplete; see truncationGuard
	isAborting         atomic.Bool // abortTLS has started, and needs the remaining room in the send queue

	tlsState *tls.ConnectionState // set by the first call to ConnectionState
	fast     *fastPath            // set together with tlsState
	fallback
}

// setState updates the state, unless dismissIf has already marked the connection for closing. That is the only state
// change that can race with setState.
func (c *clientConn) setState(state http.ConnState) {
	if state != http.StateActive {
		c.idleSince.Store(time.Now().UnixNano())
	}
	if old := c.state.Load(); old != int32(http.StateClosed) {
		c.state.CompareAndSwap(old, int32(state))
	}
}

func (c *clientConn) inState(state http.ConnState) bool { return c.state.Load() == int32(state) }

// WaitsForClient implements admission.Conn.
func (c *clientConn) WaitsForClient() bool {
	return c.readingSince.Load() != 0 || c.writingSince.Load() != 0
}

// BytesMoved implements admission.Conn. It excludes bytes still in the kernel's send queue. That queue can hold
// megabytes, and a blocked writer wakes only after a third has drained. Until then, the shrinking queue is the only
// sign that the client is reading.
func (c *clientConn) BytesMoved() int64 {
	return c.bytesTransferred.Load() - int64(sendQueueBytes(c.Conn))
}

// Interrupt implements admission.Conn. Interrupting a read leaves the write deadline unchanged, so that the client can
// still receive a 408.
func (c *clientConn) Interrupt() {
	if c.readingSince.Load() != 0 {
		_ = c.SetReadDeadline(time.Now())
	}
	if c.writingSince.Load() != 0 {
		_ = c.SetWriteDeadline(time.Now())
	}
}

// Write sends p in parts, so that writingSince keeps advancing while the client makes progress.
func (c *clientConn) Write(p []byte) (n int, err error) {
	const maxPart = 64 << 10
	for more := true; more && err == nil; more = n < len(p) {
		if c.isAborting.Load() {
			return n, net.ErrClosed
		}

		var written int
		written, err = c.writeAt(time.Now(), p[n:min(len(p), n+maxPart)])
		n += written
	}
	return n, err
}

// writeAt sends p, recording now as the start of the write. now may be slightly out of date.
func (c *clientConn) writeAt(now time.Time, p []byte) (int, error) {
	c.writingSince.Store(now.UnixNano())
	n, err := c.Conn.Write(p)
	c.writingSince.Store(0)
	c.bytesTransferred.Add(int64(n))
	return n, err
}

// CloseWrite half-closes the connection, so that a client that is still sending can read the response to its end.
// net/http then lingers for a moment.
func (c *clientConn) CloseWrite() error {
	c.readingSince.Store(time.Now().UnixNano())
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// Close closes the connection. If an HTTP/1.0 response is incomplete, Close aborts the connection so that the client
// can detect the truncation; see truncationGuard.
func (c *clientConn) Close() error {
	if c.isDismissed() {
		c.awaitDismissal()
	}
	if !c.responseUnfinished.Load() || !c.hasTLS() {
		return c.Conn.Close()
	}
	// abortTLS can block, and a stopping server closes its connections sequentially.
	if c.isAborting.CompareAndSwap(false, true) {
		go c.abortTLS()
	}
	return nil
}

func (c *clientConn) hasTLS() bool { return c.tlsState != nil && c.tlsState.HandshakeComplete }

// clientListener wraps each accepted connection in a clientConn.
type clientListener struct {
	net.Listener
	server *Server
}

func (l clientListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &clientConn{Conn: nc, server: l.server}
	c.connected, c.markDisconnected = context.WithCancel(l.server.base)
	return c, nil
}

// peerWriter's Hijack unwraps the clientConn, so that the transport gets the connection that its listener accepted.
type peerWriter struct{ http.ResponseWriter }

// Unwrap is for http.ResponseController.
func (w peerWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w peerWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	nc, buffered, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if own, ok := nc.(*clientConn); ok && err == nil {
		own.readsAhead = true
		if len(own.rest) == 0 {
			return own.Conn, buffered, nil
		}
		_, _ = buffered.Peek(1) // buffer the bytes that arrived early, so that the transport notices them
	}
	return nc, buffered, err
}

// connKey is the context key of a request's *clientConn.
type connKey = admission.ConnKey

var _ admission.Conn = (*clientConn)(nil)
