package httpapi

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/kv"
)

// connections has the connections of all clients.
//
// Each connection takes memory and an open file, so their number is limited. A limit alone would be
// dangerous, because 4,096 clients that connect and send nothing would lock out all others. So when there is
// one connection too many, the server closes one, and looks for it in this order:
//
//   - the client that has left its answer unread for the longest time, if that is unreadLong or more
//   - the connection that has been without a request for the longest time
//   - the client that has kept its request waiting for the longest time, by not reading or not sending, if
//     that is keptShort or more
//   - the new connection, because the server is at work for all others
//
// A client that waits for a key (see waiting) does not count, because 4,096 of them would lock out all others
// for minutes. When its wait is over, it counts again. If there is no room then, its connection ends with the
// answer.
type connections struct {
	limit int

	mu      sync.Mutex
	open    map[*clientConn]bool // false if it was cut off and its handler still runs
	cut     int                  // how many are false
	waiting map[net.Conn]bool    // of open
}

// clientConn is the connection of a client. First a fast path reads from it, and then net/http.
type clientConn struct {
	net.Conn
	server *Server

	// state is an http.ConnState. StateNew means that there was no request so far, StateActive that a request
	// is under way, and StateIdle that the last request is answered.
	state atomic.Int32
	since atomic.Int64 // when it became new or idle, in nanoseconds since 1970
	// The time since which a request has been waiting for its client, to read the answer or to send more. 0
	// if it is not waiting.
	unread, unsent atomic.Int64

	identity kv.Identity

	connected context.Context // ends when the client hangs up, and not when a deadline for reading passes
	hungUp    context.CancelFunc

	unfinished atomic.Bool // see endingAnswer
	breaking   sync.Once   // see Close

	secured *tls.ConnectionState // nil before ConnectionState
	rest    []byte               // read by the fast path, and not yet by net/http
	ended   bool                 // by the fast path

	// A head with too many lines is refused before net/http makes headers of them. Lines are counted between
	// two requests, while net/http reads a head. If a head follows right behind an earlier request, up to 4
	// KiB of it are in net/http's buffer by then, and are not counted.
	inHead bool     // net/http is waiting for a head, or reading one
	lines  int      // of the head so far
	line   lineRead // the start of the present line
}

// enter stores a new state.
func (c *clientConn) enter(state http.ConnState) {
	if state != http.StateActive {
		c.since.Store(time.Now().UnixNano())
	}
	c.state.Store(int32(state))
}

func (c *clientConn) is(state http.ConnState) bool { return c.state.Load() == int32(state) }

// ConnectionState looks like a getter, but its first call runs the whole fast path, and returns only when the
// connection has ended or a request needs net/http.
//
// It is the only hook that net/http calls in the connection's own goroutine before it sets a deadline or reads a
// byte. Accept and ConnState run in the accept loop, which must not block, and in the first Read the header timeout
// would already be running. This way net/http still owns the goroutine, recovers panics, and closes the connection.
func (c *clientConn) ConnectionState() tls.ConnectionState {
	if c.secured == nil {
		c.secured = new(tls.ConnectionState)
		// It is a connection with TLS.
		if may, ok := c.Conn.(interface{ ConnectionState() tls.ConnectionState }); ok {
			*c.secured = may.ConnectionState()
		}
		c.rest, c.ended = serveFast(c)
	}
	return *c.secured
}

// Read implements net.Conn for net/http. If a head has too many lines, Read returns a line without an end,
// and net/http refuses the head once it has maxHeader bytes.
func (c *clientConn) Read(p []byte) (int, error) {
	if c.lines <= maxHeadLines {
		n, err := c.readRest(p)
		if err != nil && !errors.Is(err, os.ErrDeadlineExceeded) {
			c.hungUp()
		}
		if c.inHead {
			c.countLines(p[:n])
		}
		if c.lines <= maxHeadLines {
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
	case c.ended:
		return 0, io.EOF
	}
	// net/http reads a body; to see whether the client has hung up, it reads one byte
	if !c.inHead && len(p) > 1 {
		c.unsent.Store(time.Now().UnixNano())
		defer c.unsent.Store(0)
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
	c.unread.Store(now.UnixNano())
	n, err := c.Conn.Write(p)
	c.unread.Store(0)
	return n, err
}

// lineRead is the part of a line that was read.
type lineRead uint8

const (
	lineEmpty lineRead = iota // nothing
	lineCR                    // only "\r"; the line is empty if it ends now
	lineText                  // more
)

// countLines counts the lines of a head in p. An empty line ends the head, unless it is the first line.
func (c *clientConn) countLines(p []byte) {
	for len(p) > 0 && c.lines <= maxHeadLines {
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
			c.inHead = false
			return
		}
		p, c.line = p[end+1:], lineEmpty
	}
}

// begin notes whether net/http reads a head from now on.
func (c *clientConn) begin(head bool) { c.inHead, c.lines, c.line = head, 0, lineEmpty }

// CloseWrite ends the sending direction. So a client can read the answer to its end even if it still sends.
// net/http then waits for a moment.
func (c *clientConn) CloseWrite() error {
	c.unsent.Store(time.Now().UnixNano())
	if half, ok := c.Conn.(interface{ CloseWrite() error }); ok {
		return half.CloseWrite()
	}
	return nil
}

// Close implements net.Conn. If an answer is not finished, the client must not see a normal end; see
// endingAnswer.
func (c *clientConn) Close() error {
	if !c.unfinished.Load() || c.secured == nil || !c.secured.HandshakeComplete {
		return c.Conn.Close()
	}
	// In the background, because a stopping server closes one connection after the other.
	c.breaking.Do(func() { go c.breakTLS() })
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
	c.connected, c.hungUp = context.WithCancel(l.server.base)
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

// clientKey is the key of the net.Conn in the context of a request.
type clientKey struct{}

func newConnections(limit int) *connections {
	return &connections{limit: limit, open: make(map[*clientConn]bool), waiting: make(map[net.Conn]bool)}
}

// changed is the http.Server's ConnState hook. A connection becomes active once the headers of a request are
// complete, and stays in c.open for as long as a handler runs.
func (c *connections) changed(nc net.Conn, state http.ConnState) {
	client := nc.(*clientConn)
	if state == http.StateActive || state == http.StateIdle {
		client.enter(state)
		client.begin(state == http.StateIdle)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if state != http.StateNew {
		if counts, known := c.open[client]; known && !counts {
			c.cut--
		}
		delete(c.open, client) // a reading of net/http may still go on
		client.hungUp()
		return
	}
	client.enter(state)
	client.begin(true)
	c.open[client] = true
	if c.countedLocked() > c.limit {
		c.makeRoomLocked(client)
	}
}

// countedLocked returns the number of connections that count towards the limit.
func (c *connections) countedLocked() int { return len(c.open) - c.cut - len(c.waiting) }

// beginWaiting notes that a client waits for a key. nc is nil in tests without a connection.
func (c *connections) beginWaiting(nc net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting[nc] = true
}

// endWaiting notes that the wait is over. It returns false if there is no room for the connection any more.
func (c *connections) endWaiting(nc net.Conn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.waiting, nc)
	return c.countedLocked() <= c.limit
}

func (c *connections) countWaiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.waiting)
}

const (
	// unreadLong is how long a client may leave an answer unread before it is the first to be cut off.
	// Clients that read as fast as the time-outs require are faster.
	unreadLong = 5 * time.Second
	// keptShort is how long a request may wait for its client before the server cuts this client off to
	// accept a new one. On a good network, clients are faster.
	keptShort = 100 * time.Millisecond
)

// makeRoomLocked closes one connection, because there is one too many.
func (c *connections) makeRoomLocked(newest *clientConn) {
	now := time.Now().UnixNano()
	var idle, unread, keeping oldest
	for conn, counts := range c.open {
		switch {
		case !counts || conn == newest:
		case !conn.is(http.StateActive):
			idle.consider(conn, conn.since.Load())
		default:
			unread.consider(conn, conn.unread.Load())
			keeping.consider(conn, conn.unread.Load())
			keeping.consider(conn, conn.unsent.Load())
		}
	}
	switch {
	case unread.lastsFor(now, unreadLong):
		c.cutOffLocked(unread.conn)
	case idle.conn != nil:
		c.closeLocked(idle.conn)
	case keeping.lastsFor(now, keptShort):
		c.cutOffLocked(keeping.conn)
	default:
		c.closeLocked(newest)
	}
}

// oldest finds the connection that has been in a certain state for the longest time.
type oldest struct {
	conn  *clientConn
	since int64
}

// consider adds a connection to the search. since is 0 if the connection is not in that state.
func (o *oldest) consider(conn *clientConn, since int64) {
	if since != 0 && (o.conn == nil || since < o.since) {
		o.conn, o.since = conn, since
	}
}

func (o *oldest) lastsFor(now int64, d time.Duration) bool {
	return o.conn != nil && now-o.since >= int64(d)
}

func (c *connections) closeLocked(conn *clientConn) {
	delete(c.open, conn)
	go conn.Close() // TLS sends a last message, which takes up to 5 s if the client does not read
}

// cutOffLocked closes a connection that has a request under way.
func (c *connections) cutOffLocked(conn *clientConn) {
	c.open[conn] = false
	c.cut++
	go func() {
		conn.linger(0) // otherwise the kernel would keep the unread data
		conn.Close()
	}()
}

func (c *connections) list() []*clientConn {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Collect(maps.Keys(c.open))
}

func (c *connections) count() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.open)
}

// firstRequestWithin is how long a connected client may take for its first request when the server stops. A
// request that is on its way arrives within milliseconds.
const firstRequestWithin = 500 * time.Millisecond

// end returns once all clients have gone, or when ctx ends. If a request is under way then, end returns the
// error of ctx. It closes connections that are idle, and after firstRequestWithin also new ones. It polls, as
// http.Server.Shutdown does. Shutdown itself is not used, because it does not know fast paths, and drops
// requests on connections that were just accepted.
func (c *connections) end(ctx context.Context) error {
	const pollEvery = 5 * time.Millisecond
	poll := time.NewTicker(pollEvery)
	defer poll.Stop()
	for begun := time.Now(); c.count() > 0; {
		c.closeIdle(time.Since(begun) >= firstRequestWithin)
		select {
		case <-poll.C:
		case <-ctx.Done():
			if c.closeIdle(true) {
				return ctx.Err()
			}
			return nil
		}
	}
	return nil
}

// closeIdle closes all idle connections, and with newToo also the new ones. It reports whether other
// connections have a request under way.
func (c *connections) closeIdle(newToo bool) (busy bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		if conn.is(http.StateIdle) || newToo && conn.is(http.StateNew) {
			conn.enter(http.StateClosed)
			go conn.Close()
		}
		busy = busy || conn.is(http.StateActive)
	}
	return busy
}
