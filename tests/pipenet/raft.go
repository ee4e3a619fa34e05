package pipenet

import (
	"context"
	"errors"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// ErrCut is returned when a dial times out because its link is cut.
var ErrCut = errors.New("network cut")

// ListenRaft is like Listen, but returns a raft.StreamLayer. Its outgoing connections carry the node's address, so Cut
// applies to them.
func (n *Net) ListenRaft(address raft.ServerAddress) raft.StreamLayer {
	return streamLayer{n.Listen(string(address)), n}
}

type streamLayer struct {
	*Listener
	net *Net
}

// Close also closes all connections, as the StreamLayer of package transport does.
func (s streamLayer) Close() error {
	s.Listener.Close()
	s.net.Each(func(c *Conn) {
		if c.owner == s.Listener {
			c.Close()
		}
	})
	return nil
}

func (s streamLayer) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	if s.net.IsCut(raft.ServerAddress(s.address), to) {
		time.Sleep(timeout)
		return nil, ErrCut
	}
	select {
	case <-s.closed:
		return nil, net.ErrClosed
	default:
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := s.net.dial(ctx, s.Listener, string(to))
	if err == nil && s.net.IsCut(raft.ServerAddress(s.address), to) {
		conn.Close() // A Cut during the dial may have missed this connection.
	}
	return conn, err
}

// Cut cuts the link between two nodes and breaks its connections, or restores the link if cut is false.
func (n *Net) Cut(a, b raft.ServerAddress, cut bool) {
	n.mu.Lock()
	n.cut[linkBetween(a, b)] = cut
	n.mu.Unlock()

	n.Each(func(c *Conn) {
		if cut && c.link == linkBetween(a, b) {
			c.Close()
		}
	})
}

// Split partitions a group of nodes from all others.
func (n *Net) Split(group ...raft.ServerAddress) { n.cutFromOthers(group, true) }

// Join restores the links between a group of nodes and all others.
func (n *Net) Join(group ...raft.ServerAddress) { n.cutFromOthers(group, false) }

func (n *Net) cutFromOthers(group []raft.ServerAddress, cut bool) {
	inside := make(map[raft.ServerAddress]bool)
	for _, a := range group {
		inside[a] = true
	}

	var others []raft.ServerAddress
	n.mu.Lock()
	for address := range n.listeners {
		id := raft.ServerAddress(address)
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
		if c.owner.address == string(node) && c.link == linkBetween(node, other) {
			count++
		}
	}
	return count
}
