package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"
)

// A watch, a backup and a restore may outlast all nodes that the Client was given. So they also use the nodes that they
// discover in the ring.

var errSkippedInsecure = errors.New("other nodes are not asked, since without TLS your token could be read on the way: name them, too, or use https://")

// fork returns a Client with a topology of its own, for one goroutine of a long-running operation.
func (c *Client) fork() *Client {
	forked := c.toleratingDoubt()
	forked.topology = newTopology(c.seeds)
	forked.topology.parent = c.topology
	forked.trackHealth()
	return forked
}

// longRetrier returns the retrier of a fork. All requests of a long-running operation are idempotent.
func (c *Client) longRetrier() *retrier {
	return c.newRetrier(&call{idempotent: true, wait: c.extraRetry}, longRunning)
}

// discover returns a fork that knows the ring.
func (c *Client) discover(ctx context.Context) (*Client, error) {
	forked := c.fork()
	err := forked.newRetrier(&call{method: http.MethodGet, path: ringPath}, oneRound).run(ctx, func(node *Client) error {
		l, err := node.readLayout(ctx, idleTimeout)
		if err == nil {
			forked.useMembers(l)
		}
		return err
	})
	return forked, err
}

// useMembers makes a fork rotate through the members of l, besides the seeds. It stays at its current node.
func (c *Client) useMembers(l *layout) {
	t := c.topology
	t.layout.Store(l)
	if l.cluster != "" {
		t.cluster.CompareAndSwap(nil, &l.cluster)
	}

	current := t.addressAt(t.turn.Load())
	t.addresses = slices.Clone(c.seeds)
	for _, m := range l.members {
		if !hasAddress(t.addresses, m.Address) && c.At(m.Address) != nil {
			t.addresses = append(t.addresses, m.Address)
		}
	}

	c.trackHealth()
	t.turnTo(current)
}

// refreshMembers reads the ring at the current node of a fork. If that fails, the known addresses stay.
func (c *Client) refreshMembers(ctx context.Context) {
	if l, err := c.currentNode().readLayout(ctx, time.Second); err == nil {
		c.useMembers(l)
	}
}

// recordProgress records that the current node of a fork works. After a failure it also reads the ring again, because
// nodes that have restarted may have new addresses.
func (r *retrier) recordProgress(ctx context.Context) {
	c := r.client
	if r.failures > 0 || c.topology.layout.Load() == nil {
		c.refreshMembers(ctx)
	}

	r.failures = 0
	r.reason = nil
	r.notified = false
	clear(r.misdirected)
}

// reportWait tells the caller why a long-running operation is held up.
func (c *Client) reportWait(reason error) {
	if c.Waits == nil {
		return
	}
	l := c.topology.layout.Load()
	if l != nil && slices.ContainsFunc(l.members, func(m *member) bool { return c.At(m.Address) == nil }) {
		reason = fmt.Errorf("%w; %w", reason, errSkippedInsecure)
	}
	c.Waits(reason)
}
