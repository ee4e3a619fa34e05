package client

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"

	"pipelinedht/httpapi/errcode"
)

// A node without a data directory restarts as a new cluster. It responds with 421 to a write with an idempotency key
// for the old one, and that leaves the outcome unknown (see retry.go). A restart also breaks all connections. So after
// each new connection, a Client confirms the cluster before it first sends such a write.

type dialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// reuseOnlyKey marks the context of a request that must not open a connection.
type reuseOnlyKey struct{}

var errNeedsConnection = errors.New("there is no idle connection")

func needsConnection(err error) bool { return errors.Is(err, errNeedsConnection) }

// dialCounter counts the connections that a Client and its copies have opened.
type dialCounter struct{ atomic.Uint64 }

// wrap returns a dial function that counts, and honours reuseOnlyKey and dialPacerKey.
func (d *dialCounter) wrap(dial dialFunc) dialFunc {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		if ctx.Value(reuseOnlyKey{}) != nil {
			return nil, errNeedsConnection
		}
		pacer, _ := ctx.Value(dialPacerKey{}).(*dialPacer)
		conn, err := pacer.dial(ctx, dial, network, address)
		if err == nil {
			d.Add(1)
		}
		return conn, err
	}
}

// doConfirmed is do for a write with an idempotency key. If the node turns out to be in another cluster, the write is
// not sent.
func (c *Client) doConfirmed(ctx context.Context, write call) (*http.Response, error) {
	l := write.layout
	if l.confirmedAt.Load() == c.dials.Load() {
		resp, err := c.do(context.WithValue(ctx, reuseOnlyKey{}, true), write)
		if !needsConnection(err) { // net/http dials for a write only while it has sent none of it
			return resp, err
		}
	}

	cluster, err := c.probeInTurn(ctx)
	switch {
	case cluster == l.cluster, cluster == anyCluster:
		l.confirmedAt.Store(c.dials.Load())
	case cluster == "": // the node may only be slow, which the write will find out
	case hasCode(err, errcode.LeftCluster): // the write must not follow it
	default:
		return nil, &Error{Request: write.name(), Code: errcode.WrongCluster, Err: errClusterChanged}
	}
	return c.do(ctx, write)
}
