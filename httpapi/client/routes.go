package client

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"
)

// A Client with several addresses sends a request straight to the primary of its key. Any other node has to
// forward it, which makes a GET about 50 % more expensive for the cluster.
//
// The addresses come from the ring. A Client reads it only after refreshThreshold requests, so that short-lived
// programs do not pay for it. Each response names the primary that served it, which keeps the routes current as
// partitions move. If a primary is unreachable, requests for its keys go through the seeds.

const (
	// refreshThreshold is how many forwarded requests trigger a refresh.
	refreshThreshold = 100
	// slowPrimaryTimeout is how long a primary may take before later requests go through other nodes, which
	// will know of a failover.
	slowPrimaryTimeout = 2 * time.Second
	// minRefreshInterval limits how often the ring is read, and so how often an unreachable node is tried again.
	minRefreshInterval = time.Minute
)

// routeTo returns the primary of a key and a Client for it. The Client is nil if there is no route.
func (c *Client) routeTo(key string) (*member, *Client) {
	l := c.topology.layout.Load()
	if key == "" || l == nil || len(l.primaries) == 0 || l.cluster != c.targetCluster() {
		return nil, nil
	}
	primary := l.primaryOf(key)
	if !primary.usable.Load() {
		return nil, nil
	}
	node := c.at(primary.alone)
	if node == nil {
		return nil, nil
	}

	node.clusterID = l.cluster
	node.health = c.prober.healthOf(node)
	node.fallback = c.topology
	if node.health.state() != nodeWell {
		return nil, nil
	}
	return primary, node
}

// learnRoute updates a route from the DHT-Served-By header of a response, and starts a refresh if one is due.
func (c *Client) learnRoute(h http.Header) {
	name, rest, _ := strings.Cut(h.Get(servedByHeader), "; partition=")
	number, _, _ := strings.Cut(rest, ";")
	p, err := strconv.ParseUint(number, 10, 31)
	if err != nil {
		return
	}

	var primary *member
	l := c.topology.layout.Load()
	if l != nil && l.cluster == c.targetCluster() && int(p) < len(l.primaries) {
		primary = l.usableMember(name)
	}

	if primary != nil {
		l.primaries[p].Store(primary)
	} else if c.topology.forwarded.Add(1) == refreshThreshold {
		go c.refreshRoutes()
	}
}

// refreshRoutes reads the ring, and probes its members.
func (c *Client) refreshRoutes() {
	t := c.topology
	defer t.forwarded.Store(0) // which allows the next refresh
	if time.Since(t.lastRefresh) < minRefreshInterval {
		return
	}
	t.lastRefresh = time.Now()

	ctx := context.Background()
	l, err := c.currentNode().readLayout(ctx, retryTimeout)
	if err != nil || l.cluster != c.targetCluster() {
		return // for example, a proxy may refuse to show the ring
	}

	t.adopt(l)
	c.probeMembers(ctx, l)
}
