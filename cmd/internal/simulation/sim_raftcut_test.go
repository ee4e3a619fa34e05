package simulation

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
)

// raftCut breaks one node's Raft connections, and leaves its other traffic alone.
type raftCut struct {
	mu   sync.Mutex
	cut  string // address of the isolated node, or ""
	open map[*raftCutConn]bool
}

// raftCutConn is the dialing end of a connection. Its first write reveals whether the connection carries Raft traffic.
type raftCutConn struct {
	net.Conn
	cutter  *raftCut
	ends    [2]string
	written atomic.Bool
	raft    atomic.Bool
}

// option makes a node dial through r.
func (r *raftCut) option(cfg *Config) {
	dial, from := cfg.Dial, cfg.Name+":1"
	cfg.Dial = func(ctx context.Context, to string) (net.Conn, error) {
		conn, err := dial(ctx, to)
		if err != nil {
			return nil, err
		}
		c := &raftCutConn{Conn: conn, cutter: r, ends: [2]string{from, to}}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.open[c] = true
		return c, nil
	}
}

// isolate breaks the Raft connections of the node at address, and ends any previous isolation. An empty address
// isolates no node.
func (r *raftCut) isolate(address string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cut = address
	for c := range r.open {
		if c.isBlockedLocked() {
			delete(r.open, c)
			c.Conn.Close()
		}
	}
}

func (c *raftCutConn) isBlockedLocked() bool {
	return c.raft.Load() && (c.ends[0] == c.cutter.cut || c.ends[1] == c.cutter.cut)
}

func (c *raftCutConn) Write(b []byte) (int, error) {
	if !c.written.Swap(true) {
		c.raft.Store(bytes.Contains(b, []byte(`"kind":"raft"`)))
	}
	c.cutter.mu.Lock()
	blocked := c.isBlockedLocked()
	c.cutter.mu.Unlock()
	if blocked {
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

func (c *raftCutConn) Close() error {
	c.cutter.mu.Lock()
	delete(c.cutter.open, c)
	c.cutter.mu.Unlock()
	return c.Conn.Close()
}
