package transport

import (
	"context"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"pipelinedht/partition"
)

// StreamLayer returns the connections for Raft's own transport, which carry bytes instead of frames. A
// raft.ServerAddress is a NodeID in its String form. Closing the layer closes all its streams and refuses new ones.
func (t *Transport) StreamLayer() raft.StreamLayer { return t.streams }

type streamLayer struct {
	t        *Transport
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
}

// raftStream is a net.Conn for Raft. Closing it closes the connection that it belongs to.
type raftStream struct {
	net.Conn
	c *conn
}

func (s raftStream) Close() error {
	s.c.close(errDone)
	return nil
}

func (l *streamLayer) Accept() (net.Conn, error) {
	select {
	case s := <-l.accepted:
		return s, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Dial opens a stream to a node. The address is the node's ID.
func (l *streamLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	id, err := partition.ParseNodeID(string(address))
	if err != nil {
		return nil, err
	}

	c := newConn(l.t, kindRaft, id, true)
	if !l.t.start(c, func() error { return l.t.dialPeer(c, 0) }) {
		return nil, ErrClosed
	}

	timer := time.AfterFunc(timeout, func() { c.close(context.DeadlineExceeded) })
	select {
	case <-c.opened:
	case <-c.ctx.Done():
	}
	if !timer.Stop() || c.ctx.Err() != nil {
		return nil, fmt.Errorf("cannot open a Raft connection to node %v: %w", id, context.Cause(c.ctx))
	}
	return raftStream{c.nc, c}, nil
}

// run passes an inbound Raft stream to Accept. For a stream in either direction, it then waits until the stream or the
// layer is closed.
func (l *streamLayer) run(c *conn) {
	if !c.outbound {
		select {
		case l.accepted <- raftStream{c.nc, c}:
		case <-c.ctx.Done():
		case <-l.closed:
		}
	}

	select {
	case <-c.ctx.Done():
	case <-l.closed:
		c.close(errDone)
	}
}

func (l *streamLayer) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

func (l *streamLayer) Addr() net.Addr { return raftAddr(l.t.cfg.Self.Node.String()) }

type raftAddr string

func (raftAddr) Network() string { return "dht" }

func (a raftAddr) String() string { return string(a) }
