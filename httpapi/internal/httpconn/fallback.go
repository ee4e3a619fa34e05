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

// The fast path hands an unsupported request to net/http, and takes the connection back afterwards. It cannot recover
// bytes that net/http has buffered, so Read gives net/http exactly one request: first the head (the request line and
// headers), and then as many body bytes as net/http found in Content-Length.

// fallback is the state of a connection while net/http reads from it.
type fallback struct {
	rest []byte // bytes read from the client but not yet passed to net/http
	eof  bool   // the connection is closing, so nothing more is read from the client

	inHeader   bool // net/http is waiting for or reading a request head
	lines      int  // lines in the head so far, to enforce maxHeaderLines before net/http parses them
	line       lineState
	bodyLeft   int64 // body bytes that net/http has yet to read; not positive if unknown
	bodyFailed bool  // the last body read returned an error and no data

	// readsAhead means that net/http may have buffered part of a later request, for example after a chunked body. The
	// connection then never returns to the fast path.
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
		c.rest, c.eof = c.fast.run(nil)
		c.serveIfMultiplexed()
	}
	return *c.tlsState
}

func (c *clientConn) headWasRead() {
	if c.inHeader { // net/http and countLines disagree on where the head ends
		c.readsAhead = true
	}
	c.resetHeaderCount(false)
}

// handlerReturned marks the connection for closing if the last body read failed. After a full-duplex request, net/http
// would otherwise keep the connection open and parse the delayed rest of the body as a new request.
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
		c.rest, c.eof = c.fast.run(c.rest)
	}
}

// Read gives net/http the bytes of the current request. Where possible it withholds later requests, so that the fast
// path can take the connection back.
func (c *clientConn) Read(p []byte) (n int, err error) {
	switch {
	case c.inHeader:
		n, err = c.readHead(p)
	case len(p) > 1:
		n, err = c.readBody(p)
	case c.readsAhead:
		n, err = c.readRest(p)
	default:
		// A one-byte read is net/http's background check for a disconnect. Any data belongs to the next request, so
		// keep it for the fast path.
		n, err = c.Conn.Read(p)
		c.rest = append(c.rest, p[:n]...)
		n = 0
	}

	if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
		c.markDisconnected()
	}
	return n, err
}

// readHead reads no further than the end of the request head. If the head has too many lines, readHead returns an
// endless line instead, so that net/http reaches maxHeaderBytes and responds with 431.
func (c *clientConn) readHead(p []byte) (int, error) {
	if c.lines <= maxHeaderLines {
		n, err := c.readRest(p)
		after := c.countLines(p[:n])
		if len(after) > 0 {
			c.rest = slices.Concat(after, c.rest)
			return n - len(after), nil // a later read returns any error again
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
	c.bytesTransferred.Add(int64(n))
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

// lineState describes the part of the current line that has been read.
type lineState uint8

const (
	lineEmpty lineState = iota // no bytes yet
	lineCR                     // only "\r"; the line is empty if it ends now
	lineText                   // the line is not empty
)

// countLines counts the head lines in p, and returns any bytes after the head. The head ends at the first empty line
// that follows a non-empty line.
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

// resetHeaderCount resets the line count. head says whether net/http's next read is for a request head.
func (c *clientConn) resetHeaderCount(head bool) {
	c.inHeader = head
	c.lines = 0
	c.line = lineEmpty
}

// serveNetHTTP calls the handler for a request that net/http has parsed. It works around two behaviours of net/http.
//
// First, if the handler leaves part of the body unread, net/http drains it so that the connection can be reused, and
// the connection counts as busy meanwhile. A few thousand anonymous clients sending one byte a minute could lock
// everyone else out, so the rest of the body must arrive within unreadBodyTimeout.
//
// Second, once a read deadline has passed during a request, net/http cancels the context of every later request on that
// connection. The client may only have read a response late, or this process may have been paused. The next request
// therefore gets a fresh context, and its response tells the client to reconnect.
func (s *Server) serveNetHTTP(w http.ResponseWriter, r *http.Request) {
	client := r.Context().Value(connKey{}).(*clientConn)
	if !client.beginRequest(r) {
		panic(http.ErrAbortHandler) // the client gets the dismissal response instead
	}

	client.bodyLeft = r.ContentLength
	if r.Context().Err() != nil && client.connected.Err() == nil {
		fresh := s.connContext(client.connected, client)
		r = r.WithContext(txn.WithArrival(fresh, txn.ArrivalOf(r.Context()))) // keep the connection's original txn.Arrival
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
		guard.finish() // not deferred, because a panic leaves the response incomplete
		return
	}
	s.cfg.Handler.ServeHTTP(w, r)
}
