package pipenet

import (
	"context"
	"net"
	"sync"
	"syscall"
)

// Listener is a net.Listener for callers in the same process.
type Listener struct {
	address string
	arrived chan net.Conn
	closed  chan struct{}
	once    sync.Once
}

// NewListener returns a Listener that belongs to no Net, for tests with a single server.
func NewListener() *Listener {
	return &Listener{arrived: make(chan net.Conn), closed: make(chan struct{})}
}

// Connect returns a new connection once the server has accepted it. If the Listener is closed, so is the connection.
func (l *Listener) Connect() net.Conn {
	near, far := net.Pipe()
	l.Offer(far)
	return near
}

// Offer passes c to Accept, blocking until the server takes it. If the Listener is closed, Offer closes c.
func (l *Listener) Offer(c net.Conn) { _ = l.offer(context.Background(), c) }

func (l *Listener) offer(ctx context.Context, c net.Conn) error {
	select {
	case l.arrived <- c:
		return nil
	case <-l.closed:
	case <-ctx.Done():
	}
	c.Close()
	return syscall.ECONNREFUSED
}

// Accept implements net.Listener.
func (l *Listener) Accept() (net.Conn, error) {
	select {
	case c := <-l.arrived:
		return c, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close refuses further connections. The accepted ones stay open.
func (l *Listener) Close() error {
	l.once.Do(func() { close(l.closed) })
	return nil
}

// Addr returns the address that was given to Net.Listen.
func (l *Listener) Addr() net.Addr { return &net.UnixAddr{Net: "pipe", Name: l.address} }
