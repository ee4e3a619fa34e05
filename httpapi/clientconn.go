package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/kv"
)

// clientConn is the connection of a client. First a fast path reads from it, and then net/http.
type clientConn struct {
	net.Conn
	server *Server

	// state is an http.ConnState. StateNew means that there was no request so far, StateActive that a request
	// is under way, and StateIdle that the last request is answered.
	state     atomic.Int32
	idleSince atomic.Int64 // when it became new or idle, in nanoseconds since 1970
	// The time since which a request has been waiting for its client, to read the answer or to send more. 0
	// if it is not waiting.
	writingSince, readingSince atomic.Int64

	identity kv.Identity

	connected        context.Context // ends when the client hangs up, and not when a deadline for reading passes
	markDisconnected context.CancelFunc

	unfinished atomic.Bool // see truncationGuard
	aborting   sync.Once   // see Close

	tlsState *tls.ConnectionState // nil before ConnectionState
	rest     []byte               // read by the fast path, and not yet by net/http
	eof      bool                 // by the fast path

	// A head with too many lines is refused before net/http makes headers of them. Lines are counted between
	// two requests, while net/http reads a head. If a head follows right behind an earlier request, up to 4
	// KiB of it are in net/http's buffer by then, and are not counted.
	inHeader bool      // net/http is waiting for a head, or reading one
	lines    int       // of the head so far
	line     lineState // the start of the present line
}

// setState stores a new state.
func (c *clientConn) setState(state http.ConnState) {
	if state != http.StateActive {
		c.idleSince.Store(time.Now().UnixNano())
	}
	c.state.Store(int32(state))
}

func (c *clientConn) inState(state http.ConnState) bool { return c.state.Load() == int32(state) }

// ConnectionState looks like a getter, but its first call runs the whole fast path, and returns only when the
// connection has ended or a request needs net/http.
//
// It is the only hook that net/http calls in the connection's own goroutine before it sets a deadline or reads a
// byte. Accept and ConnState run in the accept loop, which must not block, and in the first Read the header timeout
// would already be running. This way net/http still owns the goroutine, recovers panics, and closes the connection.
func (c *clientConn) ConnectionState() tls.ConnectionState {
	if c.tlsState == nil {
		c.tlsState = new(tls.ConnectionState)
		// It is a connection with TLS.
		if may, ok := c.Conn.(interface{ ConnectionState() tls.ConnectionState }); ok {
			*c.tlsState = may.ConnectionState()
		}
		c.rest, c.eof = serveFast(c)
	}
	return *c.tlsState
}

// Read implements net.Conn for net/http. If a head has too many lines, Read returns a line without an end,
// and net/http refuses the head once it has maxHeaderBytes bytes.
func (c *clientConn) Read(p []byte) (int, error) {
	if c.lines <= maxHeaderLines {
		n, err := c.readRest(p)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			c.markDisconnected()
		}
		if c.inHeader {
			c.countLines(p[:n])
		}
		if c.lines <= maxHeaderLines {
			return n, err
		}
	}
	for i := range p {
		p[i] = 'x'
	}
	return len(p), nil
}

func (c *clientConn) readRest(p []byte) (int, error) {
	switch {
	case len(c.rest) > 0:
		n := copy(p, c.rest)
		c.rest = c.rest[n:]
		return n, nil
	case c.eof:
		return 0, io.EOF
	}
	// net/http reads a body; to see whether the client has hung up, it reads one byte
	if !c.inHeader && len(p) > 1 {
		c.readingSince.Store(time.Now().UnixNano())
		defer c.readingSince.Store(0)
	}
	return c.Conn.Read(p)
}

// Write implements net.Conn. It sends a long text in pieces, so that unread shows whether the client reads.
func (c *clientConn) Write(p []byte) (n int, err error) {
	const piece = 64 << 10
	for more := true; more && err == nil; more = n < len(p) {
		var written int
		written, err = c.writeAt(time.Now(), p[n:min(len(p), n+piece)])
		n += written
	}
	return n, err
}

// writeAt sends p. now is the present time, or a moment ago.
func (c *clientConn) writeAt(now time.Time, p []byte) (int, error) {
	c.writingSince.Store(now.UnixNano())
	n, err := c.Conn.Write(p)
	c.writingSince.Store(0)
	return n, err
}

// lineState is the part of a line that was read.
type lineState uint8

const (
	lineEmpty lineState = iota // nothing
	lineCR                     // only "\r"; the line is empty if it ends now
	lineText                   // more
)

// countLines counts the lines of a head in p. An empty line ends the head, unless it is the first line.
func (c *clientConn) countLines(p []byte) {
	for len(p) > 0 && c.lines <= maxHeaderLines {
		end := bytes.IndexByte(p, '\n')
		text := p
		if end >= 0 {
			text = p[:end]
		}
		switch {
		case len(text) == 0:
		case c.line == lineEmpty && len(text) == 1 && text[0] == '\r':
			c.line = lineCR
		default:
			c.line = lineText
		}
		switch {
		case end < 0:
			return
		case c.line == lineText:
			c.lines++
		case c.lines > 0:
			c.inHeader = false
			return
		}
		p, c.line = p[end+1:], lineEmpty
	}
}

// resetHeaderCount notes whether net/http reads a head from now on.
func (c *clientConn) resetHeaderCount(head bool) { c.inHeader, c.lines, c.line = head, 0, lineEmpty }

// CloseWrite ends the sending direction. So a client can read the answer to its end even if it still sends.
// net/http then waits for a moment.
func (c *clientConn) CloseWrite() error {
	c.readingSince.Store(time.Now().UnixNano())
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// Close implements net.Conn. If an answer is not finished, the client must not see a normal end; see
// truncationGuard.
func (c *clientConn) Close() error {
	if !c.unfinished.Load() || c.tlsState == nil || !c.tlsState.HandshakeComplete {
		return c.Conn.Close()
	}
	// In the background, because a stopping server closes one connection after the other.
	c.aborting.Do(func() { go c.abortTLS() })
	return nil
}

// clientListener makes a clientConn of each connection that it accepts.
type clientListener struct {
	net.Listener
	server *Server
}

// Accept implements net.Listener.
func (l clientListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	c := &clientConn{Conn: nc, server: l.server}
	c.connected, c.markDisconnected = context.WithCancel(l.server.base)
	return c, nil
}

// peerWriter hijacks the connection to a node in the form in which the listener has accepted it.
type peerWriter struct{ http.ResponseWriter }

// Unwrap is for http.ResponseController.
func (w peerWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Hijack implements http.Hijacker.
func (w peerWriter) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	nc, buffered, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if own, ok := nc.(*clientConn); ok && len(own.rest) == 0 {
		nc = own.Conn
	}
	return nc, buffered, err
}

// connKey is the key of the net.Conn in the context of a request.
type connKey struct{}
