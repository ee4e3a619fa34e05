package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// net/http dials for every request that finds no idle connection, and closes the connection of a request that times
// out. A TLS handshake costs as much as dozens of requests, so the slower a node became, the more work it would get, and
// it would never catch up. So a dial needs a turn, and only a few turns exist. A call that finds neither an idle
// connection nor a turn waits in a queue, and tries again when either may be available. See also
// docs/internals/overload.md.

const (
	// firstDials is the initial number of turns. A node performs its handshakes one at a time anyway.
	firstDials = 4
	// dialGrowth is how many turns a prompt handshake adds while calls are waiting. A delayed handshake removes one. So a
	// distant node soon gets many turns, unless it is overloaded.
	dialGrowth = 3
	// maxPromptHandshake is the longest handshake, apart from the known network delay, that can count as prompt. When many
	// clients connect at once, even their first handshakes are delayed.
	maxPromptHandshake = 200 * time.Millisecond
)

// errNoTurn means that a request was not sent, because there was no idle connection and it was not allowed to dial.
var errNoTurn = errors.New("too many connections are being opened")

// dialPacer limits the concurrent dials to one node.
type dialPacer struct {
	node    *node
	fastest minimum // the shortest successful turn

	mu         sync.Mutex
	turns      []*dialTurn // the dials that count towards the limit, oldest first
	extraTurns int         // correction of the initial number of turns; may be negative
	lastTurn   time.Time   // when the last turn was taken
	connected  time.Time   // when a TCP connect last succeeded
	queue      waitQueue
	missedWake bool // a wake-up found the queue empty, so the next call tries again instead of waiting
}

// dialTurn is the permission for one dial. It lasts until the node has done the expensive part of the handshake.
type dialTurn struct{ start time.Time }

// awaitEarlierCalls queues the call if other calls are waiting, so that it cannot take the connection that they wait for.
func (p *dialPacer) awaitEarlierCalls(ctx context.Context, w *waiter) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queue.len() == 0 {
		return nil
	}
	return p.queue.wait(ctx, &p.mu, w)
}

// await waits, after errNoTurn, until a connection or a turn may be available. Unless the call then gets errNoTurn again,
// it must wake the next call, because more may be available.
func (p *dialPacer) await(ctx context.Context, w *waiter) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.missedWake {
		p.missedWake = false
		return nil
	}
	return p.queue.wait(ctx, &p.mu, w)
}

// recordService records how long a call took to get a connection and a response, after it was last woken.
func (p *dialPacer) recordService(took time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue.recordService(took)
}

// isCongested reports whether a call has been waiting for a connection for a long time.
func (p *dialPacer) isCongested() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.queue.len() > 0 && time.Since(p.queue.oldest().since) > maxPromptHandshake
}

// wake lets up to the given number of waiting calls try again.
func (p *dialPacer) wake(calls int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.wakeLocked(calls)
}

func (p *dialPacer) wakeLocked(calls int) {
	p.missedWake = p.missedWake || calls > p.queue.len()
	for range min(calls, p.queue.len()) {
		p.queue.wake(p.queue.next(time.Now()))
	}
}

// dial opens a connection, or fails with errNoTurn.
func (p *dialPacer) dial(ctx, attemptCtx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	turn := p.takeTurn()
	if turn == nil {
		return nil, errNoTurn
	}

	conn, err := dial(ctx, network, address)
	if ctx.Err() == nil {
		p.recordConnect(turn, err)
	}
	if err != nil {
		p.release(turn)
		return nil, err
	}
	p.node.dialTime.observe(time.Since(turn.start))

	if _, isSecured := conn.(*tls.Conn); isSecured || p.node.scheme != "https" {
		p.complete(turn)
		return conn, nil
	}

	// A load balancer without a working node may never respond, and such connections would use up the file descriptors.
	var hasResponded atomic.Bool
	context.AfterFunc(attemptCtx, func() {
		time.AfterFunc(idleTimeout, func() {
			if !hasResponded.Load() {
				_ = conn.Close()
			}
		})
	})
	return &handshakingConn{conn, func() {
		if !hasResponded.Swap(true) {
			p.complete(turn)
		}
	}}, nil
}

func (p *dialPacer) limitLocked() int { return firstDials + p.extraTurns }

func (p *dialPacer) freeTurnsLocked() int { return p.limitLocked() - len(p.turns) }

// takeTurn returns a new turn, or nil if none is free.
func (p *dialPacer) takeTurn() *dialTurn {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.lastTurn) >= resetAfter {
		p.extraTurns = 0
	}
	if p.freeTurnsLocked() <= 0 {
		return nil
	}

	turn := &dialTurn{time.Now()}
	p.turns = append(p.turns, turn)
	p.lastTurn = turn.start
	p.wakeLocked(min(p.freeTurnsLocked(), 1))
	afterRunning(probeAfter, func() { p.release(turn) }) // a hung dial continues, but loses its turn
	return turn
}

// recordConnect fails all waiting calls if a dial has hung and failed, and nothing has reached the node meanwhile.
// Otherwise they would find out a few at a time that the node is unreachable.
func (p *dialPacer) recordConnect(turn *dialTurn, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err == nil {
		p.connected = time.Now()
		return
	}

	took := time.Since(turn.start)
	isUnreachable := took >= probeAfter && p.connected.Before(turn.start) && !p.node.hasServedWithin(took)
	for isUnreachable && p.queue.len() > 0 {
		w := p.queue.oldest()
		w.err = err
		p.queue.wake(w)
	}
}

// release ends the turn of a dial that has not succeeded.
func (p *dialPacer) release(turn *dialTurn) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(p.turns, turn); i >= 0 {
		p.endTurnsLocked(i, i+1)
	}
}

// complete ends the turn of a dial that the node has responded to, and adjusts the number of turns. Earlier dials lose
// their turns too: they were overtaken, so a load balancer may have sent them to a frozen node.
func (p *dialPacer) complete(turn *dialTurn) {
	took := time.Since(turn.start)
	p.fastest.observe(took)

	p.mu.Lock()
	defer p.mu.Unlock()
	isPrompt := took <= min(p.fastest.get()*3/2, 2*p.node.dialTime.get()+maxPromptHandshake)
	// Once calls run out of time in the queue, the node may be overloaded, and fastest may never have seen it idle.
	areCallsInTime := p.queue.len() > 0 && p.queue.hasTime(p.queue.oldest(), time.Now())
	switch {
	case isPrompt && areCallsInTime && p.limitLocked() < idleConnections:
		p.extraTurns += dialGrowth
	case !isPrompt && p.limitLocked() > 1:
		p.extraTurns--
	}
	p.endTurnsLocked(0, slices.Index(p.turns, turn)+1)
}

func (p *dialPacer) endTurnsLocked(from, to int) {
	p.turns = slices.Delete(p.turns, from, to)
	p.wakeLocked(p.freeTurnsLocked())
}

// handshakingConn ends a dial's turn when the first bytes arrive. By then, the node has done the expensive part of the
// TLS handshake.
type handshakingConn struct {
	net.Conn
	endTurn func()
}

func (c *handshakingConn) Read(p []byte) (int, error) {
	defer c.endTurn()
	return c.Conn.Read(p)
}
