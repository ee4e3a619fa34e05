package httpconn

import (
	"context"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// connections tracks all client connections and enforces Config.MaxConnections and Config.MaxSockets.
//
// Each connection uses memory and a file descriptor. If the server rejected new connections at the limit, clients that
// connect and send nothing could lock everyone else out. Instead, it evicts the first of these that exists:
//
//   - the connection whose response has been unread the longest, if for at least unreadEvictAfter
//   - the connection that has been idle the longest
//   - the connection whose client has stopped reading or sending the longest, if for at least stalledEvictAfter
//   - the new connection, because all others have a request in progress
//
// Among thousands of connections, "the longest" is judged from a random sample; see candidatesLocked.
//
// Connections in a long poll count only towards MaxSockets, because they could lock other clients out for minutes. When
// the poll ends, its connection counts again, and is closed after the response if the server is then over the limit.
type connections struct {
	limit      int
	sockets    int
	isShedding atomic.Bool // every response closes its connection; see Server.Shed

	mu         sync.Mutex
	open       map[*clientConn]bool // false for an aborted connection whose handler is still running
	numAborted int                  // number of false entries in open
	waiting    map[net.Conn]bool    // the open connections that are in a long poll
	evictions  evictions
}

func newConnections(limit int) *connections {
	return &connections{limit: limit, open: make(map[*clientConn]bool), waiting: make(map[net.Conn]bool)}
}

// onConnState is the http.Server's ConnState hook. A connection becomes active once the headers of a request are
// complete, and stays in c.open for as long as a handler runs.
func (c *connections) onConnState(nc net.Conn, state http.ConnState) {
	client := nc.(*clientConn)
	switch state {
	case http.StateActive:
		client.setState(state)
		client.headWasRead()
		return
	case http.StateIdle:
		client.setState(state)
		client.responseWasSent()
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if state != http.StateNew {
		if counts, known := c.open[client]; known && !counts {
			c.numAborted--
		}
		delete(c.open, client) // net/http's background read may still be running
		client.markDisconnected()
		return
	}

	client.setState(state)
	client.resetHeaderCount(true)
	c.open[client] = true
	if c.countedLocked() > c.limitLocked() {
		c.evictLocked(client)
	}
}

// limitLocked returns the limit on the counted connections, which is lower while long polls hold scarce sockets.
func (c *connections) limitLocked() int { return min(c.limit, c.sockets-len(c.waiting)) }

// countedLocked returns the number of connections that count towards the limit.
func (c *connections) countedLocked() int { return len(c.open) - c.numAborted - len(c.waiting) }

// beginWaiting records the start of a long poll. nc is nil in tests without a connection.
func (c *connections) beginWaiting(nc net.Conn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting[nc] = true
}

// endWaiting records the end of a long poll. It returns false if the connection now exceeds the limit.
func (c *connections) endWaiting(nc net.Conn) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.waiting, nc)
	isWithinLimit := c.countedLocked() <= c.limit
	if !isWithinLimit {
		c.evictions.record(time.Now(), 0)
	}
	return isWithinLimit
}

func (c *connections) countWaiting() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.waiting)
}

const (
	// unreadEvictAfter is how long a response may stay unread before its connection becomes the first choice for
	// eviction. A client that reads at the minimum transfer rate never reaches it.
	unreadEvictAfter = 5 * time.Second
	// stalledEvictAfter is how long a client may stall its request before it can be evicted for a new connection.
	// Clients on a good network do not reach it.
	stalledEvictAfter = 100 * time.Millisecond
)

// evictLocked closes one connection after newest has exceeded the limit.
func (c *connections) evictLocked(newest *clientConn) {
	for evicted := false; !evicted; {
		evicted = c.tryEvictLocked(c.candidatesLocked(newest))
	}
}

// candidates holds the best connection to evict of each kind.
type candidates struct {
	unread, idle, stalled oldest
	newest                *clientConn
	visited               int // the size of the sample
}

// The search for candidates ends after idleSample idle connections, the oldest of which is typically in the oldest
// percent of all. If idle connections are rare, it ends after busySample connections that are not in a long poll.
const (
	idleSample = 128
	busySample = 4096
)

// candidatesLocked samples the connections, because a scan of all would take a millisecond for each new connection. Go
// starts each iteration of a map at a random place.
func (c *connections) candidatesLocked(newest *clientConn) candidates {
	found := candidates{newest: newest}
	for conn, counts := range c.open {
		if found.idle.seen == idleSample || found.visited > busySample+len(c.waiting)+c.numAborted {
			break
		}
		found.visited++

		switch {
		case !counts || conn == newest:
		case !conn.inState(http.StateActive):
			found.idle.consider(conn, conn.idleSince.Load())
		default:
			found.unread.consider(conn, conn.writingSince.Load())
			found.stalled.consider(conn, conn.writingSince.Load())
			found.stalled.consider(conn, conn.readingSince.Load())
		}
	}
	return found
}

// tryEvictLocked closes one of the candidates. It returns false if its choice was idle, but has since begun a request.
func (c *connections) tryEvictLocked(found candidates) bool {
	now := time.Now()
	victim := oldest{conn: found.newest, since: now.UnixNano()}
	isBusy := false
	switch {
	case found.unread.olderThan(now, unreadEvictAfter):
		victim, isBusy = found.unread, true
	case found.idle.conn != nil:
		victim = found.idle
	case found.stalled.olderThan(now, stalledEvictAfter):
		victim, isBusy = found.stalled, true
	}

	if isBusy {
		c.abortLocked(victim.conn)
	} else if !c.closeIfInactiveLocked(victim.conn) {
		return false
	}
	c.evictions.record(now, victim.age(now))
	return true
}

// oldest tracks the eviction candidate that has been idle or blocked the longest.
type oldest struct {
	conn  *clientConn
	since int64
	seen  int // calls of consider
}

// consider keeps conn if it is the oldest candidate so far. since is when conn became idle or blocked, in Unix
// nanoseconds, or 0 if it is not.
func (o *oldest) consider(conn *clientConn, since int64) {
	o.seen++
	if since != 0 && (o.conn == nil || since < o.since) {
		o.conn = conn
		o.since = since
	}
}

func (o *oldest) age(now time.Time) time.Duration { return time.Duration(now.UnixNano() - o.since) }

func (o *oldest) olderThan(now time.Time, d time.Duration) bool {
	return o.conn != nil && o.age(now) >= d
}

// closeIfInactiveLocked closes conn unless it has a request in flight, and reports whether it did so. It dismisses the
// connection first, so that no request can start before the close.
func (c *connections) closeIfInactiveLocked(conn *clientConn) bool {
	if !conn.dismissIf(http.StateNew) && !conn.dismissIf(http.StateIdle) && !conn.isDismissed() {
		return false
	}
	delete(c.open, conn)
	go conn.Close() // TLS sends close_notify, which blocks for up to 5 s if the client does not read
	return true
}

// abortLocked resets a connection that has a request in flight.
func (c *connections) abortLocked(conn *clientConn) {
	c.open[conn] = false
	c.numAborted++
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

// firstRequestGrace is how long a stopping server waits for the first request on a new connection. A request that has
// already been sent arrives within milliseconds.
const firstRequestGrace = 500 * time.Millisecond

// awaitClosed polls until all connections are closed or ctx is done. It closes idle connections immediately, and new
// connections after firstRequestGrace. It returns ctx.Err() if a request is still in flight when ctx is done.
//
// http.Server.Shutdown cannot be used instead, because it is unaware of the fast path and drops requests on connections
// that were just accepted.
func (c *connections) awaitClosed(ctx context.Context) error {
	const pollEvery = 5 * time.Millisecond
	poll := time.NewTicker(pollEvery)
	defer poll.Stop()

	for start := time.Now(); c.count() > 0; {
		c.closeIdle(time.Since(start) >= firstRequestGrace)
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

// closeIdle closes all idle connections and, if includeNew is set, those that have not sent a request yet. It reports
// whether any connection has a request in flight.
func (c *connections) closeIdle(includeNew bool) (busy bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		if conn.dismissIf(http.StateIdle) || (includeNew && conn.dismissIf(http.StateNew)) {
			go conn.Close()
		}
		busy = busy || conn.inState(http.StateActive)
	}
	return busy
}

// closeUnused closes the connections that have not sent their first request within firstRequestGrace.
func (c *connections) closeUnused() {
	cutoff := time.Now().Add(-firstRequestGrace).UnixNano()
	for _, conn := range c.list() {
		if conn.idleSince.Load() <= cutoff && conn.dismissIf(http.StateNew) {
			go conn.Close()
		}
	}
}
