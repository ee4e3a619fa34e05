// Package pipenet is an in-process network for the Raft nodes of a test, with network partitions and latency. It works
// in simulated time (testing/synctest).
package pipenet

import (
	"errors"
	"net"
	"sync"
	"time"

	"github.com/hashicorp/raft"
)

// ErrCut is the error of a dial over a cut link, once it has timed out.
var ErrCut = errors.New("network cut")

var errRefused = errors.New("connection refused")

// Net is a network. Its nodes are known by their address.
type Net struct {
	mu    sync.Mutex // guards all fields
	nodes map[raft.ServerAddress]*streamLayer
	cut   map[link]bool
	conns map[*conn]struct{}
	delay func() time.Duration // of a write; nil: none
}

// link is a pair of nodes, in alphabetical order.
type link [2]raft.ServerAddress

func linkBetween(a, b raft.ServerAddress) link { return link{min(a, b), max(a, b)} }

// New returns a network without nodes.
func New() *Net {
	return &Net{nodes: make(map[raft.ServerAddress]*streamLayer), cut: make(map[link]bool), conns: make(map[*conn]struct{})}
}

// Cut cuts the link between two nodes and breaks its connections, or restores the link if cut is false.
func (n *Net) Cut(a, b raft.ServerAddress, cut bool) {
	n.mu.Lock()
	n.cut[linkBetween(a, b)] = cut
	var broken []*conn
	for c := range n.conns {
		if cut && c.link == linkBetween(a, b) {
			broken = append(broken, c)
		}
	}
	n.mu.Unlock()
	for _, c := range broken {
		c.Close()
	}
}

// Split partitions a group of nodes from all others.
func (n *Net) Split(group ...raft.ServerAddress) { n.cutFromOthers(group, true) }

// Join undoes Split.
func (n *Net) Join(group ...raft.ServerAddress) { n.cutFromOthers(group, false) }

func (n *Net) cutFromOthers(group []raft.ServerAddress, cut bool) {
	inside := make(map[raft.ServerAddress]bool)
	for _, a := range group {
		inside[a] = true
	}

	var others []raft.ServerAddress
	n.mu.Lock()
	for id := range n.nodes {
		if !inside[id] {
			others = append(others, id)
		}
	}
	n.mu.Unlock()

	for _, a := range group {
		for _, b := range others {
			n.Cut(a, b, cut)
		}
	}
}

// Heal restores all links.
func (n *Net) Heal() {
	n.mu.Lock()
	defer n.mu.Unlock()
	clear(n.cut)
}

// IsCut reports whether the link between two nodes is cut.
func (n *Net) IsCut(a, b raft.ServerAddress) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.cut[linkBetween(a, b)]
}

// Open returns how many connections node holds open with other.
func (n *Net) Open(node, other raft.ServerAddress) (count int) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for c := range n.conns {
		if c.owner.self == node && c.link == linkBetween(node, other) {
			count++
		}
	}
	return count
}

// Slow delays each write by what delay returns. Nil removes the delay.
func (n *Net) Slow(delay func() time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = delay
}

// Listen adds or restarts a node. It can be dialled until its StreamLayer is closed.
func (n *Net) Listen(address raft.ServerAddress) raft.StreamLayer {
	s := &streamLayer{net: n, self: address, accept: make(chan net.Conn), closed: make(chan struct{})}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.nodes[address] = s
	return s
}

// streamLayer implements raft.StreamLayer.
type streamLayer struct {
	net    *Net
	self   raft.ServerAddress
	accept chan net.Conn
	closed chan struct{}
	once   sync.Once
}

func (s *streamLayer) Accept() (net.Conn, error) {
	select {
	case c := <-s.accept:
		return c, nil
	case <-s.closed:
		return nil, net.ErrClosed
	}
}

// Close also closes all connections, as the StreamLayer of package transport does.
func (s *streamLayer) Close() error {
	s.once.Do(func() { close(s.closed) })
	s.net.mu.Lock()
	var open []*conn
	for c := range s.net.conns {
		if c.owner == s {
			open = append(open, c)
		}
	}
	s.net.mu.Unlock()
	for _, c := range open {
		c.Close()
	}
	return nil
}

func (s *streamLayer) Addr() net.Addr { return &net.UnixAddr{Name: string(s.self)} }

func (s *streamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	s.net.mu.Lock()
	peer := s.net.nodes[to]
	s.net.mu.Unlock()

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	if s.net.IsCut(s.self, to) {
		<-timer.C
		return nil, ErrCut
	}

	select {
	case <-s.closed:
		return nil, net.ErrClosed
	default:
	}
	if peer == nil {
		return nil, errRefused
	}

	mine, theirs := net.Pipe()
	select {
	case peer.accept <- s.net.track(theirs, peer, s.self):
		return s.net.track(mine, s, to), nil
	case <-peer.closed:
		return nil, errRefused
	case <-timer.C:
		return nil, errors.New("dial timed out")
	}
}

// conn is one end of a pipe.
type conn struct {
	net.Conn
	owner *streamLayer
	link  link
}

func (n *Net) track(c net.Conn, owner *streamLayer, other raft.ServerAddress) net.Conn {
	t := &conn{c, owner, linkBetween(owner.self, other)}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns[t] = struct{}{}
	return t
}

func (c *conn) Write(b []byte) (int, error) {
	c.owner.net.mu.Lock()
	var delay time.Duration
	if c.owner.net.delay != nil {
		delay = c.owner.net.delay()
	}
	c.owner.net.mu.Unlock()
	time.Sleep(delay)
	return c.Conn.Write(b)
}

func (c *conn) Close() error {
	c.owner.net.mu.Lock()
	delete(c.owner.net.conns, c)
	c.owner.net.mu.Unlock()
	return c.Conn.Close()
}
