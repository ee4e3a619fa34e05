package client

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A Client with several addresses sends each request directly to its key's primary. Any other node would have to
// forward the request, which makes a GET about 50 % more expensive for the cluster.
//
// The addresses come from the partition map. A Client reads the map only after refreshThreshold requests, so that
// short-lived programs do not pay for it. Each response names the primary that served it, which keeps the routes
// current as partitions move. If a primary is unreachable, requests for its keys go to the addresses passed to New.

const (
	// refreshThreshold is how many forwarded requests trigger a refresh.
	refreshThreshold = 100
	// minRefreshInterval limits how often the partition map is read, and so how often an unreachable node is tried
	// again. The first retries after an incomplete refresh come sooner.
	minRefreshInterval = time.Minute
)

// routeTo returns the primary of a key, or nil if the call should go through the current node.
func (s session) routeTo(key string) *node {
	l := s.cluster.layout.Load()
	if key == "" || l == nil || len(l.primaries) == 0 || l.cluster != s.targetCluster() {
		return nil
	}
	primary := l.primaryOf(key)
	if !primary.usable.Load() {
		return nil
	}

	n := s.nodeAt(primary.Address)
	if n == nil || n.health() != nodeHealthy {
		primary.avoided.Store(n)
		s.countForwarded() // the primary may have restarted at another address
		return nil
	}
	return n
}

// learnRoute updates a route from the DHT-Served-By header of a response, and starts a refresh if one is due.
func (s session) learnRoute(h http.Header) {
	name, rest, _ := strings.Cut(h.Get(servedByHeader), "; partition=")
	number, _, _ := strings.Cut(rest, ";")
	p, err := strconv.ParseUint(number, 10, 31)
	if err != nil {
		return
	}

	var primary *member
	l := s.cluster.layout.Load()
	if l != nil && l.cluster == s.targetCluster() && int(p) < len(l.primaries) {
		primary = l.usableMember(name)
	}

	if primary == nil {
		s.countForwarded()
		return
	}

	l.primaries[p].Store(primary)
	if n := primary.avoided.Load(); n != nil {
		primary.avoided.Store(nil)
		n.reinstate()
	}
}

func (s session) countForwarded() {
	if s.cluster.forwarded.Add(1) == refreshThreshold {
		go s.refreshRoutes(s.cluster.pool.probeContext())
	}
}

// refreshRoutes reads the partition map, and probes its members.
func (s session) refreshRoutes(ctx context.Context) {
	c := s.cluster
	defer c.forwarded.Store(0) // allow the next refresh
	if time.Now().Before(c.nextRefresh) {
		return
	}

	// A refresh may fail only because of a brief stall or overload, which must not cost the routes for long.
	if s.tryRefresh(ctx) {
		c.refreshBackoff = 0
	} else {
		c.refreshBackoff = min(max(4*c.refreshBackoff, retryInterval), minRefreshInterval)
	}
	c.nextRefresh = time.Now().Add(cmp.Or(c.refreshBackoff, minRefreshInterval))
}

// tryRefresh implements refreshRoutes. It returns false if another attempt might find more routes.
func (s session) tryRefresh(ctx context.Context) (isComplete bool) {
	l, err := s.currentNode().readLayout(ctx, retryTimeout)
	if err != nil || l.cluster != s.targetCluster() {
		return !isTransient(err) // for example, a proxy may block this path
	}

	s.cluster.adopt(l)
	s.probeMembers(ctx, l)
	return !slices.ContainsFunc(l.members, func(m *member) bool { return !m.usable.Load() && s.nodeAt(m.Address) != nil })
}
