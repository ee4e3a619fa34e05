package client

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"
)

const (
	// maxDials limits the concurrent handshakes that short calls start with one node.
	maxDials = 16
	// maxFarWait limits how long a call waits for its turn to dial a node that seems distant. In a busy process, even a
	// nearby node seems distant at first.
	maxFarWait = time.Second
)

// dialPacer limits concurrent dials for short calls. net/http dials for every request that finds no idle connection,
// and finishes the dial even if the request has ended. A TLS handshake costs a node as much as ten requests, so the
// slower a node became, the more handshakes it would receive. A call that is waiting for its turn to dial still uses
// any connection that becomes idle.
//
// Long polls and watches are not paced, because each needs its own connection. A handshake with a distant node is
// mostly network delay, so unless that node is overloaded, a call waits for only a small part of its timeout and then
// dials anyway.
type dialPacer struct {
	attempt    *attempt
	isPaced    bool
	prefersMux bool // the call uses HTTP only because no multiplexed connection was open
}

type dialPacerKey struct{}

// dial opens a connection. A paced call first waits for one of the node's maxDials handshake slots. A nil dialPacer
// dials immediately.
func (p *dialPacer) dial(ctx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	if p != nil && p.attempt.via == openConnection {
		return nil, errNeedsConnection
	}
	if p == nil || !p.isPaced {
		return dial(ctx, network, address)
	}

	n := p.attempt.node
	hasTurn := p.awaitTurn(min(p.attempt.ticket.timeout/8, maxFarWait))
	if !hasTurn && (n.isNear() || n.limiter.isReduced()) {
		hasTurn = p.awaitTurn(connectTimeout) // handshakes that hang must not hold up a caller for ever
	}
	switch {
	case hasTurn:
		return p.dialInTurn(ctx, dial, network, address)
	case p.attempt.ctx.Err() != nil:
		return nil, context.Cause(p.attempt.ctx)
	}
	return dial(ctx, network, address)
}

// awaitTurn waits up to timeout for a turn to dial, and reports whether it got one.
func (p *dialPacer) awaitTurn(timeout time.Duration) bool {
	select {
	case p.attempt.node.dials <- struct{}{}:
		return true
	case <-p.attempt.ctx.Done():
	case <-time.After(timeout):
	}
	return false
}

func (p *dialPacer) dialInTurn(ctx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	n := p.attempt.node
	endTurn := sync.OnceFunc(func() { <-n.dials })
	if p.prefersMux && n.link.muxConn() != nil {
		endTurn()
		return nil, errMuxIsOpen
	}

	start := time.Now()
	conn, err := dial(ctx, network, address)
	if err == nil {
		n.dialTime.observe(time.Since(start))
	}

	_, isSecured := conn.(*tls.Conn)
	if err != nil || isSecured || n.scheme != "https" {
		endTurn()
		return conn, err
	}
	time.AfterFunc(connectTimeout, endTurn)
	return &handshakingConn{conn, endTurn}, nil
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
