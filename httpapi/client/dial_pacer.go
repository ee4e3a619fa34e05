package client

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"
)

const (
	// maxDials is how many connections to one node may be in their handshakes, for short calls.
	maxDials = 16
	// maxFarWait limits the wait for a turn at a node that seems far. To a busy process, a near one does at first.
	maxFarWait = time.Second
)

// dialPacer makes the dials of a short call take turns with those of others. net/http dials for each request that finds
// no idle connection, and goes on when the request has ended. A TLS handshake costs a node as much as ten requests, so a
// slow node would get ever more of them. A call that waits for its turn still takes any connection that becomes idle.
//
// Long polls and watches are not paced, because each does need a connection. The turns at a far node are spent on
// the network, so unless it shows overload, a call waits for one for only a small part of its time.
type dialPacer struct {
	attempt       *attempt
	isPaced       bool
	prefersShared bool // the call goes alone only because no shared connection was open
}

// dialPacerKey is the context key of a request's *dialPacer.
type dialPacerKey struct{}

// dial calls dial in its turn. A nil dialPacer does so at once.
func (p *dialPacer) dial(ctx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	if p != nil && p.attempt.via == openConnection {
		return nil, errNeedsConnection
	}
	if p == nil || !p.isPaced {
		return dial(ctx, network, address)
	}

	n := p.attempt.node
	hasTurn := p.awaitTurn(min(p.attempt.ticket.patience/8, maxFarWait))
	if !hasTurn && (n.isNear() || n.window.isNarrowed()) {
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

// awaitTurn reports whether it has got a turn in time.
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
	if p.prefersShared && n.link.sharedConn() != nil {
		endTurn()
		return nil, errSharedIsOpen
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

// handshakingConn ends a turn with the first bytes from the node, which has then done the costly part of TLS.
type handshakingConn struct {
	net.Conn
	endTurn func()
}

func (c *handshakingConn) Read(p []byte) (int, error) {
	defer c.endTurn()
	return c.Conn.Read(p)
}
