package client

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"
	"time"
)

// PipeNetwork connects Clients to servers without sockets, so that a test can run in simulated time.
type PipeNetwork struct {
	t         *testing.T
	listeners map[string]*pipeListener
	unplugged sync.Map // has the addresses at which a dial hangs
}

// NewPipeNetwork returns a network that ends with the test.
func NewPipeNetwork(t *testing.T) *PipeNetwork {
	t.Cleanup(func() { time.Sleep(2 * retryTimeout) }) // until what runs in the background has given up
	return &PipeNetwork{t: t, listeners: make(map[string]*pipeListener)}
}

// Serve starts a server, and returns its address: node0:1 for the first.
func (n *PipeNetwork) Serve(h http.Handler) string {
	address := fmt.Sprintf("node%d:1", len(n.listeners))
	n.listeners[address] = &pipeListener{make(chan net.Conn), make(chan struct{})}
	server := &http.Server{Handler: h}
	go server.Serve(n.listeners[address])
	n.t.Cleanup(func() { server.Close() })
	return address
}

// Client is New for this network.
func (n *PipeNetwork) Client(address string, more ...string) *Client {
	c := New(address, more...)
	c.Token = ""
	c.http.Transport.(*http.Transport).DialContext = c.dials.wrap(n.dial)
	n.t.Cleanup(c.Close)
	return c
}

// Unplug makes each later dial of an address time out.
func (n *PipeNetwork) Unplug(address string) { n.unplugged.Store(address, true) }

func (n *PipeNetwork) dial(_ context.Context, _, address string) (net.Conn, error) {
	if _, ok := n.unplugged.Load(address); ok {
		time.Sleep(connectTimeout)
		return nil, errors.New("timeout")
	}
	l := n.listeners[address]
	if l == nil {
		return nil, errors.New("no route")
	}
	near, far := net.Pipe()
	select {
	case l.conns <- far:
		return near, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l *pipeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l *pipeListener) Close() error { close(l.closed); return nil }

func (l *pipeListener) Addr() net.Addr { return &net.UnixAddr{} }
