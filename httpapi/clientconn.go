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

	"pipelinedht/partition/admission"
	"pipelinedht/partition/kv"
)

// clientConn is the connection of a client. First the fast path reads from it, and then perhaps net/http.
type clientConn struct {
	net.Conn
	admission.Client
	server *Server

	// state is an http.ConnState: StateNew before the first request, StateActive while one is in flight, and
	// StateIdle between two.
	state     atomic.Int32
	idleSince atomic.Int64 // when it became new or idle, in Unix nanoseconds
	// Since when a request has been blocked on its client, to read the response or to send more; 0 if it is not.
	// Eviction and admission control use these.
	writingSince, readingSince atomic.Int64

	identity kv.Identity

	connected        context.Context // is done when the client disconnects, but not when a read deadline passes
	markDisconnected context.CancelFunc

	unfinished atomic.Bool // see truncationGuard
	aborting   sync.Once   // see Close

	tlsState *tls.ConnectionState // nil before ConnectionState
	rest     []byte               // read by the fast path, and not yet by net/http
	eof      bool                 // the fast path has ended the connection

	// A request with too many header lines is refused before net/http parses them. The lines are counted while
	// net/http reads a head (request line and headers). If a head is pipelined right behind an earlier request, up to
	// 4 KiB of it are in net/http's buffer by then, and are not counted.
	inHeader bool      // net/http is waiting for a head, or reading one
	lines    int       // of the head so far
	line     lineState // of the current line
}

func (c *clientConn) setState(state http.ConnState) {
	if state != http.StateActive {
		c.idleSince.Store(time.Now().UnixNano())
	}
	c.state.Store(int32(state))
}

func (c *clientConn) inState(state http.ConnState) bool { return c.state.Load() == int32(state) }

// WaitsForClient implements admission.Conn.
func (c *clientConn) WaitsForClient() bool {
	return c.readingSince.Load() != 0 || c.writingSince.Load() != 0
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

// ConnectionState looks like a getter, but its first call runs the whole fast path, and returns only when the
// connection has ended or a request needs net/http.
//
// It is the only hook that net/http calls in the connection's own goroutine before it sets a deadline or reads a
// byte. Accept and ConnState run in the accept loop, which must not block, and in the first Read the header timeout
// would already be running. This way net/http still owns the goroutine, recovers panics, and closes the connection.
func (c *clientConn) ConnectionState() tls.ConnectionState {
	if c.tlsState == nil {
		c.tlsState = new(tls.ConnectionState)
		if tlsConn, ok := c.Conn.(interface{ ConnectionState() tls.ConnectionState }); ok {
			*c.tlsState = tlsConn.ConnectionState()
		}
		c.rest, c.eof = serveFast(c)
	}
	return *c.tlsState
}

// Read is called by net/http. If a head has too many lines, Read returns an endless line instead, so that net/http
// responds 431 when it reaches maxHeaderBytes.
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
	// This is a read of a body. net/http's background read, which detects a disconnect, asks for one byte.
	if !c.inHeader && len(p) > 1 {
		c.readingSince.Store(time.Now().UnixNano())
		defer c.readingSince.Store(0)
	}
	return c.Conn.Read(p)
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
	return n, err
}

// lineState says what has been read of a line.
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

// resetHeaderCount records whether net/http reads a head from now on.
func (c *clientConn) resetHeaderCount(head bool) { c.inHeader, c.lines, c.line = head, 0, lineEmpty }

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
	if own, ok := nc.(*clientConn); ok && len(own.rest) == 0 {
		nc = own.Conn
	}
	return nc, buffered, err
}

// connKey is the context key of a request's *clientConn.
type connKey = admission.ConnKey

var _ admission.Conn = (*clientConn)(nil)
