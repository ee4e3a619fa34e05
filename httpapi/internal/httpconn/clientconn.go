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

// clientConn is the connection of a client. The fast path and net/http take turns to read from it.
type clientConn struct {
	net.Conn
	admission.Client
	server *Server

	// state is an http.ConnState: StateNew before the first request, StateActive while one is in flight, and
	// StateIdle between two. StateClosed is final, and means that the client is dismissed.
	state     atomic.Int32
	idleSince atomic.Int64 // when it became new or idle, in Unix nanoseconds
	// Since when a request has been blocked on its client, to read the response or to send more; 0 if it is not.
	// Eviction and admission control use these.
	writingSince, readingSince atomic.Int64
	// transferred counts the bytes of responses, and of the bodies that net/http reads.
	transferred atomic.Int64

	identity kv.Identity

	connected        context.Context // is done when the client disconnects, but not when a read deadline passes
	markDisconnected context.CancelFunc

	dismissalStatus int           // that suits the senders of all requests so far; written only in StateActive
	hasHadRequest   bool          // so dismissalStatus is set
	isShared        bool          // see sharedConn; written only in StateActive
	dismissing      sync.Once     // see awaitDismissal
	dismissalSent   chan struct{} // likewise

	unfinished atomic.Bool // see truncationGuard
	aborting   sync.Once   // see Close

	tlsState *tls.ConnectionState // nil before ConnectionState
	fast     *fastPath            // likewise
	fallback
}

// setState does nothing once the client is dismissed, which is the only change that other goroutines make.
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

// BytesMoved implements admission.Conn. The kernel may queue megabytes, and wakes a writer only when a third of them
// have gone. Meanwhile only the shrinking queue shows that the client reads.
func (c *clientConn) BytesMoved() int64 {
	return c.transferred.Load() - int64(sendQueueBytes(c.Conn))
}

// Interrupt implements admission.Conn. After a read it leaves the writes alone, so that the client gets its 408.
func (c *clientConn) Interrupt() {
	if c.readingSince.Load() != 0 {
		_ = c.SetReadDeadline(time.Now())
	}
	if c.writingSince.Load() != 0 {
		_ = c.SetWriteDeadline(time.Now())
	}
}

// Write sends a long text in parts, so that writingSince shows whether the client makes progress.
func (c *clientConn) Write(p []byte) (n int, err error) {
	const maxPart = 64 << 10
	for more := true; more && err == nil; more = n < len(p) {
		var written int
		written, err = c.writeAt(time.Now(), p[n:min(len(p), n+maxPart)])
		n += written
	}
	return n, err
}

// writeAt sends p. now is the current time, or a moment ago.
func (c *clientConn) writeAt(now time.Time, p []byte) (int, error) {
	c.writingSince.Store(now.UnixNano())
	n, err := c.Conn.Write(p)
	c.writingSince.Store(0)
	c.transferred.Add(int64(n))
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

// Close closes the connection. If a response is unfinished, the client must not see a clean close; see
// truncationGuard.
func (c *clientConn) Close() error {
	if c.isDismissed() {
		c.awaitDismissal()
	}
	if !c.unfinished.Load() || c.tlsState == nil || !c.tlsState.HandshakeComplete {
		return c.Conn.Close()
	}
	// In the background, because a stopping server closes one connection after the other.
	c.aborting.Do(func() { go c.abortTLS() })
	return nil
}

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
		_, _ = buffered.Peek(1) // so that the transport sees that bytes have come early
	}
	return nc, buffered, err
}

// connKey is the context key of a request's *clientConn.
type connKey = admission.ConnKey

var _ admission.Conn = (*clientConn)(nil)
