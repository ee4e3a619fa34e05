package httpconn

import (
	"bytes"
	"crypto/tls"
	"errors"
	"io"
	"net/http"
	"os"
	"slices"
	"time"

	"pipelinedht/partition/txn"
)

// The fast path falls back to net/http for a request that it does not know, and takes the connection back afterwards. It
// could not get at bytes in net/http's buffer. So Read gives net/http exactly one request: the head (request line and
// headers) up to its empty line, and then as much body as net/http says that there is.

// fallback is the state of a connection while net/http reads from it.
type fallback struct {
	rest []byte // has been read from the client, and not yet by net/http
	eof  bool   // the connection ends: nothing more is read from the client

	inHeader   bool      // net/http is waiting for a head, or reading one
	lines      int       // of the head so far; a head with too many is refused before net/http parses them
	line       lineState // of the current line
	bodyLeft   int64     // bytes of the request that net/http has yet to read; not positive if that is unknown
	bodyFailed bool      // the last read of a body has returned only an error

	// readsAhead says that net/http may have bytes of a later request, as after a chunked body. It then keeps the
	// connection for good.
	readsAhead bool
}

// ConnectionState looks like a getter, but its first call runs the fast path, and returns only when the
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
		c.fast = newFastPath(c)
		c.rest, c.eof = c.fast.run(nil, headerTimeout)
		c.serveIfShared()
	}
	return *c.tlsState
}

// headWasRead is called when net/http has read the head of a request.
func (c *clientConn) headWasRead() {
	if c.inHeader { // net/http has seen the end of the head at another place
		c.readsAhead = true
	}
	c.resetHeaderCount(false)
}

// handlerReturned ends the connection if the handler has given up on its body. After a full-duplex request net/http
// would keep it, and parse the late rest of the body as a request.
func (c *clientConn) handlerReturned() {
	if c.bodyFailed {
		c.eof = true
	}
}

// responseWasSent is called when net/http is about to wait for the next request, in the connection's goroutine. Like
// ConnectionState, it runs the fast path.
func (c *clientConn) responseWasSent() {
	c.resetHeaderCount(true)
	if c.bodyLeft != 0 {
		c.readsAhead = true
	}
	if !c.readsAhead && !c.eof {
		c.rest, c.eof = c.fast.run(c.rest, idleTimeout)
	}
}

// Read is called by net/http.
func (c *clientConn) Read(p []byte) (n int, err error) {
	switch {
	case c.inHeader:
		n, err = c.readHead(p)
	case len(p) > 1:
		n, err = c.readBody(p)
	case c.readsAhead:
		n, err = c.readRest(p)
	default:
		// This is net/http's background read, which detects a disconnect. Its byte would be of the next request.
		n, err = c.Conn.Read(p)
		c.rest = append(c.rest, p[:n]...)
		n = 0
	}

	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		c.markDisconnected()
	}
	return n, err
}

// readHead reads up to the end of a head. If that has too many lines, readHead returns an endless line instead, so that
// net/http responds 431 when it reaches maxHeaderBytes.
func (c *clientConn) readHead(p []byte) (int, error) {
	if c.lines <= maxHeaderLines {
		n, err := c.readRest(p)
		after := c.countLines(p[:n])
		if len(after) > 0 {
			c.rest = slices.Concat(after, c.rest)
			return n - len(after), nil // an error recurs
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

// readBody reads up to the end of a body.
func (c *clientConn) readBody(p []byte) (int, error) {
	if c.eof {
		return 0, io.ErrUnexpectedEOF // io.EOF would make net/http start a background read that nothing stops
	}

	if c.bodyLeft > 0 {
		p = p[:min(int64(len(p)), c.bodyLeft)]
	} else {
		c.readsAhead = true
	}
	if len(c.rest) == 0 {
		c.readingSince.Store(time.Now().UnixNano())
		defer c.readingSince.Store(0)
	}

	n, err := c.readRest(p)
	c.transferred.Add(int64(n))
	c.bodyLeft -= int64(n)
	c.bodyFailed = n == 0 && err != nil
	return n, err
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
	return c.Conn.Read(p)
}

// lineState says what has been read of a line.
type lineState uint8

const (
	lineEmpty lineState = iota // nothing
	lineCR                     // only "\r"; the line is empty if it ends now
	lineText                   // more
)

// countLines counts the lines of a head in p, and returns what follows the head. An empty line ends it, unless that is
// the first line.
func (c *clientConn) countLines(p []byte) (after []byte) {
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
			return nil
		case c.line == lineText:
			c.lines++
		case c.lines > 0:
			c.inHeader = false
			return p[end+1:]
		}

		p = p[end+1:]
		c.line = lineEmpty
	}
	return nil
}

// resetHeaderCount records whether net/http reads a head from now on.
func (c *clientConn) resetHeaderCount(head bool) {
	c.inHeader = head
	c.lines = 0
	c.line = lineEmpty
}

// serveNetHTTP is ServeHTTP for requests that net/http has read. It works around two behaviours of net/http.
//
// If the handler has not read the whole body, net/http reads the rest so that the connection can be reused, and the
// connection counts as busy meanwhile. So the client has to send the rest soon. Otherwise a few thousand anonymous
// clients that send a byte a minute would lock out all others.
//
// Once a read deadline has passed during a request, net/http cancels the context of every later request on that
// connection. But the client may only have read the response late, or this process may have been paused. So the
// next request gets a fresh context, and the client is told to reconnect after it.
func (s *Server) serveNetHTTP(w http.ResponseWriter, r *http.Request) {
	client := r.Context().Value(connKey{}).(*clientConn)
	if !client.beginRequest(r) {
		panic(http.ErrAbortHandler) // the dismissal is its response
	}

	client.bodyLeft = r.ContentLength
	if r.Context().Err() != nil && client.connected.Err() == nil {
		fresh := s.connContext(client.connected, client)
		r = r.WithContext(txn.WithArrival(fresh, txn.ArrivalOf(r.Context()))) // the connection is as old as before
		w.Header().Set("Connection", "close")
	}

	if r.ContentLength != 0 {
		last := time.Now().Add(RequestTimeout)
		defer func() {
			client.handlerReturned()
			until := time.Now().Add(unreadBodyTimeout)
			if until.After(last) {
				until = last
			}
			_ = http.NewResponseController(w).SetReadDeadline(until)
		}()
	}

	if r.ProtoMinor == 0 {
		guard := guardTruncation(w, client)
		s.cfg.Handler.ServeHTTP(guard, r)
		guard.finish() // not after a panic
		return
	}
	s.cfg.Handler.ServeHTTP(w, r)
}
