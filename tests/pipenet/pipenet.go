// Package pipenet provides an in-memory network of net.Pipe connections, with fault injection. It works in simulated
// time (testing/synctest). Pipes are unbuffered, so a write blocks as soon as the other side stops reading.
package pipenet

import (
	"context"
	"fmt"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Net is an in-memory network whose nodes are identified by address.
type Net struct {
	isRefusing atomic.Bool

	mu        sync.Mutex           // guards the fields below
	listeners map[string]*Listener // the latest listener for each address, even if closed
	cut       map[link]bool
	conns     map[*Conn]struct{}
	delay     func() time.Duration // returns the delay for each write; may be nil
}

func New() *Net {
	return &Net{listeners: make(map[string]*Listener), cut: make(map[link]bool), conns: make(map[*Conn]struct{})}
}

// Listen adds or restarts a node. It can be dialled until its Listener is closed.
func (n *Net) Listen(address string) *Listener {
	l := NewListener()
	l.address = address

	n.mu.Lock()
	defer n.mu.Unlock()
	n.listeners[address] = l
	return l
}

// Dial connects to the node at address as an anonymous client.
func (n *Net) Dial(ctx context.Context, address string) (net.Conn, error) {
	return n.dial(ctx, new(Listener), address)
}

func (n *Net) dial(ctx context.Context, from *Listener, address string) (net.Conn, error) {
	n.mu.Lock()
	to := n.listeners[address]
	n.mu.Unlock()
	if to == nil || n.isRefusing.Load() {
		return nil, fmt.Errorf("dial %s: %w", address, syscall.ECONNREFUSED)
	}

	near, far := net.Pipe()
	mine := n.track(near, from, to)
	theirs := n.track(far, to, from)
	if err := to.offer(ctx, theirs); err != nil {
		mine.Close()
		return nil, fmt.Errorf("dial %s: %w", address, err)
	}
	return mine, nil
}

// Refuse sets whether all dials fail.
func (n *Net) Refuse(isRefusing bool) { n.isRefusing.Store(isRefusing) }

// Slow makes each write first sleep for the duration that delay returns. A nil delay turns this off.
func (n *Net) Slow(delay func() time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = delay
}

// Each calls f once for each open end of each connection.
func (n *Net) Each(f func(*Conn)) {
	n.mu.Lock()
	conns := slices.Collect(maps.Keys(n.conns))
	n.mu.Unlock()
	for _, c := range conns {
		f(c)
	}
}

// Disconnect closes all connections.
func (n *Net) Disconnect() { n.Each(func(c *Conn) { c.Close() }) }

// Conn is one end of a pipe.
type Conn struct {
	net.Conn
	net          *Net
	owner        *Listener
	link         link
	isBlackholed atomic.Bool
}

func (n *Net) track(end net.Conn, owner, other *Listener) *Conn {
	c := &Conn{Conn: end, net: n, owner: owner, link: linkBetween(owner.address, other.address)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[c] = struct{}{}
	return c
}

// Blackhole discards all later writes to this end, without an error.
func (c *Conn) Blackhole() { c.isBlackholed.Store(true) }

func (c *Conn) Write(b []byte) (int, error) {
	if c.isBlackholed.Load() {
		return len(b), nil
	}

	c.net.mu.Lock()
	var delay time.Duration
	if c.net.delay != nil {
		delay = c.net.delay()
	}
	c.net.mu.Unlock()

	time.Sleep(delay)
	return c.Conn.Write(b)
}

func (c *Conn) Close() error {
	c.net.mu.Lock()
	delete(c.net.conns, c)
	c.net.mu.Unlock()
	return c.Conn.Close()
}

// link is a pair of nodes, in alphabetical order.
type link [2]string

func linkBetween[A ~string](a, b A) link { return link{string(min(a, b)), string(max(a, b))} }
