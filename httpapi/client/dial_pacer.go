package client

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"sync"
	"time"
)

const (
	// maxDials is how many connections to one node may be in their handshakes, for short calls.
	maxDials = 16
	// nearDial tells a near node from a far one. The kernel accepts a connection, however busy the node is.
	nearDial = 5 * time.Millisecond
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
	patience      time.Duration
	prefersShared bool // the call goes alone only because no shared connection was open

	// withPacedDials sets these.
	link    *link
	attempt context.Context // is done when the connection is no longer needed
	usesTLS bool
}

// errSharedIsOpen ends a dial whose call can be merged by now.
var errSharedIsOpen = errors.New("a shared connection has opened")

// dialPacerKey is the context key of a request's *dialPacer.
type dialPacerKey struct{}

// withPacedDials returns the context for a short request to c's own node. ctx must end with the request.
func (c *Client) withPacedDials(ctx context.Context, p *dialPacer) context.Context {
	if c.DisableMerging {
		return ctx
	}

	p.link = c.link()
	p.attempt = ctx
	p.usesTLS = c.scheme == "https"
	return context.WithValue(ctx, dialPacerKey{}, p)
}

// probeInTurn is probeReady for any cluster, where each of many calls may probe at the same moment.
func (c *Client) probeInTurn(ctx context.Context) (cluster string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return c.pinnedTo("").probeReady(c.withPacedDials(ctx, &dialPacer{patience: patienceOf(ctx, noTimeout)}))
}

// dial calls dial in its turn. A nil dialPacer does so at once.
func (p *dialPacer) dial(ctx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	if p == nil {
		return dial(ctx, network, address)
	}

	hasTurn := p.awaitTurn(min(p.patience/8, maxFarWait))
	if !hasTurn && (p.link.isNear.Load() || p.link.window.isNarrowed()) {
		hasTurn = p.awaitTurn(connectTimeout) // handshakes that hang must not hold up a caller for ever
	}
	switch {
	case hasTurn:
		return p.dialInTurn(ctx, dial, network, address)
	case p.attempt.Err() != nil:
		return nil, context.Cause(p.attempt)
	}
	return dial(ctx, network, address)
}

// awaitTurn reports whether it has got a turn in time.
func (p *dialPacer) awaitTurn(timeout time.Duration) bool {
	select {
	case p.link.dials <- struct{}{}:
		return true
	case <-p.attempt.Done():
	case <-time.After(timeout):
	}
	return false
}

func (p *dialPacer) dialInTurn(ctx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	endTurn := sync.OnceFunc(func() { <-p.link.dials })
	if p.prefersShared && p.link.sharedConn() != nil {
		endTurn()
		return nil, errSharedIsOpen
	}

	start := time.Now()
	conn, err := dial(ctx, network, address)
	if err == nil && time.Since(start) < nearDial {
		p.link.isNear.Store(true)
	}

	_, isSecured := conn.(*tls.Conn)
	if err != nil || isSecured || !p.usesTLS {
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
