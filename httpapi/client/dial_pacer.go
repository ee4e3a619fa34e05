package client

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"
)

// maxDials is how many connections to one node may be in their handshakes, for short calls.
const maxDials = 16

// dialPacer makes the dials of a short call take turns with those of others. net/http dials for each request that finds
// no idle connection, and goes on when the request has ended. A TLS handshake costs a node as much as ten requests, so a
// slow node would get ever more of them. A call that waits for its turn still takes any connection that becomes idle.
//
// Long polls and watches are not paced, because each does need a connection.
type dialPacer struct {
	turns   chan struct{}
	attempt context.Context // is done when the connection is no longer needed
	usesTLS bool
}

// dialPacerKey is the context key of a request's *dialPacer.
type dialPacerKey struct{}

// withPacedDials returns the context for a short request to c's own node. ctx must end with the request.
func (c *Client) withPacedDials(ctx context.Context) context.Context {
	return context.WithValue(ctx, dialPacerKey{}, &dialPacer{turns: c.link().dials, attempt: ctx, usesTLS: c.scheme == "https"})
}

// probeInTurn is probeReady for any cluster, where each of many calls may probe at the same moment.
func (c *Client) probeInTurn(ctx context.Context) (cluster string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return c.pinnedTo("").probeReady(c.withPacedDials(ctx))
}

// dial calls dial in its turn. A nil dialPacer does so at once.
func (p *dialPacer) dial(ctx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	if p == nil {
		return dial(ctx, network, address)
	}
	select {
	case p.turns <- struct{}{}:
	case <-p.attempt.Done():
		return nil, context.Cause(p.attempt)
	case <-time.After(connectTimeout): // handshakes that hang must not hold up a caller for ever
		return dial(ctx, network, address)
	}
	endTurn := sync.OnceFunc(func() { <-p.turns })

	conn, err := dial(ctx, network, address)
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
