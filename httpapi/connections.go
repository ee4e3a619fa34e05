package httpapi

import (
	"context"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"
)

// connections has the connections of all clients.
//
// Each connection takes memory and an open file, so their number is limited. A limit alone would be
// dangerous, because 4,096 clients that connect and send nothing would lock out all others. So when there is
// one connection too many, the server closes one, and looks for it in this order:
//
//   - the client that has left its answer unread for the longest time, if that is unreadEvictAfter or more
//   - the connection that has been without a request for the longest time
//   - the client that has kept its request waiting for the longest time, by not reading or not sending, if
//     that is stalledEvictAfter or more
//   - the new connection, because the server is at work for all others
//
// A client that waits for a key (see waiting) does not count, because 4,096 of them would lock out all others
// for minutes. When its wait is over, it counts again. If there is no room then, its connection ends with the
// answer.
type connections struct {
	limit int

	mu        sync.Mutex
	open      map[*clientConn]bool // false if it was cut off and its handler still runs
	numCutOff int                  // how many are false
	waiting   map[net.Conn]bool    // of open
}

func newConnections(limit int) *connections {
	return &connections{limit: limit, open: make(map[*clientConn]bool), waiting: make(map[net.Conn]bool)}
}

// onConnState is the http.Server's ConnState hook. A connection becomes active once the headers of a request are
// complete, and stays in c.open for as long as a handler runs.
func (c *connections) onConnState(nc net.Conn, state http.ConnState) {
	client := nc.(*clientConn)
	if state == http.StateActive || state == http.StateIdle {
		client.setState(state)
		client.resetHeaderCount(state == http.StateIdle)
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if state != http.StateNew {
		if counts, known := c.open[client]; known && !counts {
			c.numCutOff--
		}
		delete(c.open, client) // a reading of net/http may still go on
		client.markDisconnected()
		return
	}
	client.setState(state)
	client.resetHeaderCount(true)
	c.open[client] = true
	if c.countedLocked() > c.limit {
		c.evictLocked(client)
	}
}

// countedLocked returns the number of connections that count towards the limit.
func (c *connections) countedLocked() int { return len(c.open) - c.numCutOff - len(c.waiting) }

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
	// unreadEvictAfter is how long a client may leave an answer unread before it is the first to be cut off.
	// Clients that read as fast as the time-outs require are faster.
	unreadEvictAfter = 5 * time.Second
	// stalledEvictAfter is how long a request may wait for its client before the server cuts this client off to
	// accept a new one. On a good network, clients are faster.
	stalledEvictAfter = 100 * time.Millisecond
)

// evictLocked closes one connection, because there is one too many.
func (c *connections) evictLocked(newest *clientConn) {
	now := time.Now().UnixNano()
	var idle, unread, stalled oldest
	for conn, counts := range c.open {
		switch {
		case !counts || conn == newest:
		case !conn.inState(http.StateActive):
			idle.consider(conn, conn.idleSince.Load())
		default:
			unread.consider(conn, conn.writingSince.Load())
			stalled.consider(conn, conn.writingSince.Load())
			stalled.consider(conn, conn.readingSince.Load())
		}
	}
	switch {
	case unread.olderThan(now, unreadEvictAfter):
		c.cutOffLocked(unread.conn)
	case idle.conn != nil:
		c.closeLocked(idle.conn)
	case stalled.olderThan(now, stalledEvictAfter):
		c.cutOffLocked(stalled.conn)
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

func (o *oldest) olderThan(now int64, d time.Duration) bool {
	return o.conn != nil && now-o.since >= int64(d)
}

func (c *connections) closeLocked(conn *clientConn) {
	delete(c.open, conn)
	go conn.Close() // TLS sends a last message, which takes up to 5 s if the client does not read
}

// cutOffLocked closes a connection that has a request under way.
func (c *connections) cutOffLocked(conn *clientConn) {
	c.open[conn] = false
	c.numCutOff++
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

// firstRequestGrace is how long a connected client may take for its first request when the server stops. A
// request that is on its way arrives within milliseconds.
const firstRequestGrace = 500 * time.Millisecond

// awaitClosed returns once all clients have gone, or when ctx ends. If a request is under way then, end returns the
// error of ctx. It closes connections that are idle, and after firstRequestGrace also new ones. It polls, as
// http.Server.Shutdown does. Shutdown itself is not used, because it does not know fast paths, and drops
// requests on connections that were just accepted.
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

// closeIdle closes all idle connections, and with includeNew also the new ones. It reports whether other
// connections have a request under way.
func (c *connections) closeIdle(includeNew bool) (busy bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for conn := range c.open {
		if conn.inState(http.StateIdle) || includeNew && conn.inState(http.StateNew) {
			conn.setState(http.StateClosed)
			go conn.Close()
		}
		busy = busy || conn.inState(http.StateActive)
	}
	return busy
}
