package client

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"sort"
	"sync"
	"time"

	"pipelinedht/httpapi/errcode"
)

// This file chooses the node for requests that do not go directly to a primary. All instances of a service have the
// same address list. If they used it in order, the first node would serve them all, and a rolling restart would move
// them from node to node together. So each Client rebalances soon after its first use: it sorts the nodes by distance,
// and equally near nodes randomly. It uses the first node while that is healthy, and returns to it after a failure.

const (
	// rebalanceAfter delays the first rebalancing, so that a short-lived program does not connect to every node.
	rebalanceAfter = 5 * time.Second
	// A node is about as near as another if its round trip takes at most nearFactor times as long, plus nearSlack.
	nearFactor, nearSlack = 2, 2 * time.Millisecond
	// leaveInterval is the minimum time between attempts to leave a slow node, since failures at the other nodes may
	// bring the Client back.
	leaveInterval = 5 * time.Second
)

// chooseTurn makes the healthiest node current, and returns its position in the rotation. Ties go to the next node in
// order. A retry does not prefer healthy nodes to slow ones, because the nodes that seem healthy may be the ones that
// are failing.
func (c *cluster) chooseTurn(isRetry bool) uint32 {
	current := c.turn.Load()
	currentHealth := c.nodeAt(current).health()
	best, bestHealth := current, currentHealth
	for i := uint32(1); i < uint32(len(c.nodes())); i++ {
		v := c.nodeAt(current + i).health()
		if isRetry {
			v = max(v, nodeSlow)
		}
		if v < bestHealth {
			best, bestHealth = current+i, v
		}
	}

	if best == current || (currentHealth == nodeSlow && !c.mayLeaveSlowNode()) {
		return current
	}
	c.turn.CompareAndSwap(current, best) // unless another call has already moved on
	return best
}

// mayLeaveSlowNode returns true at most once per leaveInterval.
func (c *cluster) mayLeaveSlowNode() bool {
	last := c.leftSlowNodeAt.Load()
	isDue := last == nil || time.Since(*last) >= leaveInterval
	return isDue && c.leftSlowNodeAt.CompareAndSwap(last, new(time.Now()))
}

// rebalanceIfDue starts a rebalancing in the background if one is due. Calls and watches trigger it instead of a
// periodic timer, so that an idle Client sends nothing.
func (c *cluster) rebalanceIfDue(id string) {
	due := c.rebalanceAt.Load()
	if due == nil {
		c.planRebalance()
		return
	}
	if id == anyCluster || time.Now().Before(*due) {
		return
	}

	if c.rebalanceAt.CompareAndSwap(due, new(time.Now().Add(avoidTime))) { // only one call may start it
		go c.rebalance(c.pool.probeContext(), id)
	}
}

// planRebalance schedules the first rebalancing, or a later one if the Client has failed over from its preferred node.
func (c *cluster) planRebalance() {
	if c.parent != nil {
		return // only a fork's own goroutine may change its rotation
	}

	if !c.hasRebalanced.Load() {
		c.rebalanceAt.CompareAndSwap(nil, new(time.Now().Add(rebalanceAfter)))
	} else if c.current() != c.nodeAt(0) {
		c.rebalanceAt.CompareAndSwap(nil, new(time.Now().Add(avoidTime)))
	}
}

// rebalance sorts the rotation by preference, and switches to the first node that is healthy, is ready and has the
// given cluster ID.
func (c *cluster) rebalance(ctx context.Context, id string) {
	defer c.rebalanceAt.Store(nil)

	from := c.current()
	candidates := c.nodes()
	if !c.hasRebalanced.Swap(true) {
		candidates = candidates[slices.Index(candidates, from):] // the earlier addresses have only just failed
	}
	healthy := probeHealthy(ctx, candidates, id)

	order := byPreference(c.nodes())
	first := slices.IndexFunc(order, func(n *node) bool { return slices.Contains(healthy, n) })
	to := c.current()
	if first >= 0 && to == from { // unless a failure has moved the Client meanwhile
		to = order[first]
	}
	c.rotation.Store(&order)
	c.turnTo(to)
}

// probeHealthy measures the round trip to each node, and returns the nodes that are healthy, are ready and have the
// given cluster ID.
func probeHealthy(ctx context.Context, nodes []*node, id string) []*node {
	healthy := make([]*node, len(nodes))
	var probes sync.WaitGroup
	for i, n := range nodes {
		probes.Go(func() {
			n.get(ctx, readyPath) // warm up: the first round trip may include handshakes
			status, header := n.get(ctx, readyPath)
			if status == http.StatusOK && header.Get(clusterHeader) == id && n.health() == nodeHealthy {
				healthy[i] = n
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(healthy, func(n *node) bool { return n == nil })
}

// byPreference returns the nodes sorted by round-trip time, and by their random rank where the times are similar. Nodes
// that have never responded come last, in their original order.
func byPreference(nodes []*node) []*node {
	const unknown = noTimeout
	distance := make(map[*node]time.Duration) // a copy, because responses change the round trips meanwhile
	for _, n := range nodes {
		distance[n] = cmp.Or(n.roundTrip.get(), unknown)
	}
	order := slices.Clone(nodes)
	slices.SortStableFunc(order, func(a, b *node) int { return cmp.Compare(distance[a], distance[b]) })

	for rest := order; len(rest) > 0 && distance[rest[0]] != unknown; {
		limit := nearFactor*distance[rest[0]] + nearSlack
		near := sort.Search(len(rest), func(i int) bool { return distance[rest[i]] > limit })
		slices.SortFunc(rest[:near], func(a, b *node) int { return cmp.Compare(a.rank, b.rank) })
		rest = rest[near:]
	}
	return order
}

// rebalanceWatch lets a Client that only watches rebalance too. Call it at the first event of a watch connection, and
// call the returned function when the connection ends.
//
// Once the connection has lasted for rebalanceAfter, the Client measures its nodes, and the watch will resume at the
// preferred node. After a shorter connection, the watch resumes at the next node in the rotation, so that it cannot
// alternate between two bad nodes forever.
func (s session) rebalanceWatch() (ended func(error)) {
	c := s.cluster
	if len(c.parent.nodes()) < 2 {
		return func(error) {}
	}

	c.parent.planRebalance()
	timer := time.AfterFunc(rebalanceAfter, func() { c.parent.rebalanceIfDue(s.targetCluster()) })
	return func(err error) {
		hasLasted := !timer.Stop()
		if hasLasted && !hasCode(err, errcode.NodesMissing) { // a node takes seconds to find that it has no quorum
			c.rotation.Store(new(byPreference(c.nodes())))
			c.turn.Store(0)
		}
	}
}

// followParent switches a long-running operation's private failover state (see session.fork) to the Client's current
// node, if the Client has the given cluster ID. Watches are then balanced like other calls.
func (c *cluster) followParent(id string) {
	if c.parent == nil {
		return
	}
	if known := c.parent.id.Load(); known != nil && *known == id && id != anyCluster {
		c.turnTo(c.parent.current())
	}
}
