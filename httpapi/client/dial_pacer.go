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
	// maxHealthyWait limits the wait for a turn while the node shows no overload. It may merely be far.
	maxHealthyWait = 50 * time.Millisecond
)

// dialPacer makes the dials of a short call take turns with those of others. net/http dials for each request that finds
// no idle connection, and goes on when the request has ended. A TLS handshake costs a node as much as ten requests, so a
// slow node would get ever more of them. A call that waits for its turn still takes any connection that becomes idle.
//
// Long polls and watches are not paced, because each does need a connection.
type dialPacer struct {
	link     *link
	patience time.Duration
	attempt  context.Context // is done when the connection is no longer needed
	usesTLS  bool
}

// dialPacerKey is the context key of a request's *dialPacer.
type dialPacerKey struct{}

// withPacedDials returns the context for a short request to c's own node. ctx must end with the request.
func (c *Client) withPacedDials(ctx context.Context, patience time.Duration) context.Context {
	if c.DisableMerging {
		return ctx
	}
	return context.WithValue(ctx, dialPacerKey{}, &dialPacer{link: c.link(), patience: patience, attempt: ctx, usesTLS: c.scheme == "https"})
}

// probeInTurn is probeReady for any cluster, where each of many calls may probe at the same moment.
func (c *Client) probeInTurn(ctx context.Context) (cluster string, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	return c.pinnedTo("").probeReady(c.withPacedDials(ctx, patienceOf(ctx, noTimeout)))
}

// dial calls dial in its turn. A nil dialPacer does so at once.
func (p *dialPacer) dial(ctx context.Context, dial dialFunc, network, address string) (net.Conn, error) {
	if p == nil {
		return dial(ctx, network, address)
	}
	select {
	case p.link.dials <- struct{}{}:
	case <-p.attempt.Done():
		return nil, context.Cause(p.attempt)
	case <-time.After(p.maxWait()):
		return dial(ctx, network, address)
	}
	endTurn := sync.OnceFunc(func() { <-p.link.dials })

	conn, err := dial(ctx, network, address)
	_, isSecured := conn.(*tls.Conn)
	if err != nil || isSecured || !p.usesTLS {
		endTurn()
		return conn, err
	}
	time.AfterFunc(connectTimeout, endTurn)
	return &handshakingConn{conn, endTurn}, nil
}

// maxWait returns how long a dial waits for its turn before it goes ahead without one.
func (p *dialPacer) maxWait() time.Duration {
	if p.link.window.isNarrowed() {
		return connectTimeout // handshakes that hang must not hold up a caller for ever
	}
	return min(p.patience/16, maxHealthyWait)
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
