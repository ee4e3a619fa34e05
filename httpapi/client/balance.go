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

// This file chooses the address for a request that does not go straight to its primary. Instances of a service all have
// the same list of addresses. If they kept its order, the first node would carry them all, and a rolling restart would
// sweep them from node to node together. So each Client soon sorts the list into an order of its own, near nodes first. It
// stays at the first for as long as that is well, and returns there after a failure.

const (
	// spreadAfter tells a service from a short program, which should not pay for a connection to each node.
	spreadAfter = 5 * time.Second
	// A node is about as near as another if its round trip takes at most nearFactor times as long, plus nearSlack.
	nearFactor, nearSlack = 2, 2 * time.Millisecond
	// leaveInterval limits how often a Client tries to leave a sick node, since the others may send it back.
	leaveInterval = 5 * time.Second
)

// chooseTurn moves on to the fittest node, and returns its turn. Among equals it takes the next in order. For a retry,
// a sick node is as good as any, because those that seem well may be the ones that fail.
func (c *cluster) chooseTurn(isRetry bool) uint32 {
	current := c.turn.Load()
	currentVerdict := c.nodeAt(current).verdict()
	best, bestVerdict := current, currentVerdict
	for i := uint32(1); i < uint32(len(c.nodes())); i++ {
		v := c.nodeAt(current + i).verdict()
		if isRetry {
			v = max(v, nodeSick)
		}
		if v < bestVerdict {
			best, bestVerdict = current+i, v
		}
	}

	if best == current || (currentVerdict == nodeSick && !c.mayLeaveSickNode()) {
		return current
	}
	c.turn.CompareAndSwap(current, best) // unless another call has already moved on
	return best
}

// mayLeaveSickNode returns true at most once per leaveInterval.
func (c *cluster) mayLeaveSickNode() bool {
	last := c.leftSick.Load()
	isDue := last == nil || time.Since(*last) >= leaveInterval
	return isDue && c.leftSick.CompareAndSwap(last, new(time.Now()))
}

// spreadIfDue starts the spreading in the background when its time has come. Only calls and watches look at the time, so
// that an idle Client sends nothing.
func (c *cluster) spreadIfDue(id string) {
	due := c.spreadAt.Load()
	if due == nil {
		c.planSpreading()
		return
	}
	if id == anyCluster || time.Now().Before(*due) {
		return
	}

	if c.spreadAt.CompareAndSwap(due, new(time.Now().Add(avoidTime))) { // so that no other call starts it, too
		go c.spread(c.pool.probeContext(), id)
	}
}

// planSpreading sets the time of the first spreading, or of another one if the Client has had to leave its first node.
func (c *cluster) planSpreading() {
	if c.parent != nil {
		return // only a fork's own goroutine may change its rotation
	}

	if !c.hasSpread.Load() {
		c.spreadAt.CompareAndSwap(nil, new(time.Now().Add(spreadAfter)))
	} else if c.current() != c.nodeAt(0) {
		c.spreadAt.CompareAndSwap(nil, new(time.Now().Add(avoidTime)))
	}
}

// spread sorts the rotation, and moves to its first node that is well and ready in the cluster.
func (c *cluster) spread(ctx context.Context, id string) {
	defer c.spreadAt.Store(nil)

	from := c.current()
	candidates := c.nodes()
	if !c.hasSpread.Swap(true) {
		candidates = candidates[slices.Index(candidates, from):] // the earlier addresses have only just failed
	}
	fit := probeFitness(ctx, candidates, id)

	order := inOwnOrder(c.nodes())
	first := slices.IndexFunc(order, func(n *node) bool { return slices.Contains(fit, n) })
	to := c.current()
	if first >= 0 && to == from { // unless a failure has moved the Client meanwhile
		to = order[first]
	}
	c.rotation.Store(&order)
	c.turnTo(to)
}

// probeFitness measures the round trips of nodes, and returns those that are well and ready in a cluster.
func probeFitness(ctx context.Context, nodes []*node, id string) []*node {
	fit := make([]*node, len(nodes))
	var probes sync.WaitGroup
	for i, n := range nodes {
		probes.Go(func() {
			n.get(ctx, readyPath) // its round trip may include the handshakes
			status, header := n.get(ctx, readyPath)
			if status == http.StatusOK && header.Get(clusterHeader) == id && n.verdict() == nodeWell {
				fit[i] = n
			}
		})
	}
	probes.Wait()
	return slices.DeleteFunc(fit, func(n *node) bool { return n == nil })
}

// inOwnOrder returns the nodes by distance, and those that are about as near by rank. Nodes that have never responded come
// last, and keep their order.
func inOwnOrder(nodes []*node) []*node {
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

// spreadWatch accompanies one connection of a fork's watch from its first event on, and returns the function to call when
// it ends. A connection that lasts makes the Client measure its nodes, even if it makes no calls. The watch then resumes at
// the top of the Client's own order. After any other it goes on in turn, so that two bad nodes cannot keep it between them.
func (s session) spreadWatch() (ended func(error)) {
	c := s.cluster
	if len(c.parent.nodes()) < 2 {
		return func(error) {}
	}

	c.parent.planSpreading()
	timer := time.AfterFunc(spreadAfter, func() { c.parent.spreadIfDue(s.targetCluster()) })
	return func(err error) {
		hasLasted := !timer.Stop()
		if hasLasted && !hasCode(err, errcode.NodesMissing) { // a node takes seconds to find that it has no quorum
			c.rotation.Store(new(inOwnOrder(c.nodes())))
			c.turn.Store(0)
		}
	}
}

// followParent moves a fork that has just found its cluster to the node of its parent, so that watches spread, too.
func (c *cluster) followParent(id string) {
	if c.parent == nil {
		return
	}
	if known := c.parent.id.Load(); known != nil && *known == id && id != anyCluster {
		c.turnTo(c.parent.current())
	}
}
