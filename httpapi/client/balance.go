package client

import (
	"context"
	"math/rand/v2"
	"net/http"
	"sync"
	"time"
)

// This file chooses the address for a request that does not go straight to its primary. A Client stays at one node for
// as long as that is well. Instances of a service all have the same list of addresses, so each moves to a random one
// early on. Otherwise the first node would carry them all, and its failure would strike them all.

const (
	// spreadAtCall is the call that starts the spreading. A program that makes only one sends no probes for it.
	spreadAtCall = 2
	// A node is about as near as another if its round trip takes at most nearFactor times as long, plus nearSlack.
	nearFactor, nearSlack = 2, 2 * time.Millisecond
	// leaveInterval limits how often a Client tries to leave a sick node, since the others may send it back.
	leaveInterval = 5 * time.Second
)

// chooseTurn moves on to the fittest node, and returns its turn. Among equals it takes the next in order. For a retry,
// a sick node is as good as any, because those that seem well may be the ones that fail.
func (t *topology) chooseTurn(isRetry bool) uint32 {
	current := t.turn.Load()
	nodes := t.nodes()
	if len(nodes) < 2 {
		return current
	}

	currentState := nodes[t.indexAt(current)].state()
	best := current
	bestState := currentState
	for i := uint32(1); i < uint32(len(nodes)); i++ {
		state := nodes[t.indexAt(current+i)].state()
		if isRetry {
			state = max(state, nodeSick)
		}
		if state < bestState {
			best = current + i
			bestState = state
		}
	}

	if best == current || (currentState == nodeSick && !t.mayLeaveSickNode()) {
		return current
	}
	t.turn.CompareAndSwap(current, best) // unless another request has already moved on
	return best
}

// mayLeaveSickNode returns true at most once per leaveInterval.
func (t *topology) mayLeaveSickNode() bool {
	last := t.leftSick.Load()
	isDue := last == nil || time.Since(*last) >= leaveInterval
	return isDue && t.leftSick.CompareAndSwap(last, new(time.Now()))
}

// spreadIfDue counts a call that is about to use this turn, and starts the spreading in the background, once.
func (c *Client) spreadIfDue(turn uint32) {
	cluster := c.targetCluster()
	if cluster != anyCluster && c.topology.calls.Add(1) == spreadAtCall {
		go c.topology.spread(c.prober.context(), cluster, turn)
	}
}

// spread moves from a turn to a random node that is ready in the cluster, and about as near. It leaves out the
// addresses before that turn, because they have already failed.
func (t *topology) spread(ctx context.Context, cluster string, from uint32) {
	nodes := t.nodes()
	if int(from)+1 >= len(nodes) {
		return
	}
	nodes = nodes[from:]

	roundTrips := make([]time.Duration, len(nodes))
	ready := make([]bool, len(nodes))
	var probes sync.WaitGroup
	for i, node := range nodes {
		probes.Go(func() { roundTrips[i], ready[i] = node.measure(ctx, cluster) })
	}
	probes.Wait()

	limit := nearFactor*roundTrips[0] + nearSlack
	for _, i := range rand.Perm(len(nodes)) {
		if ready[i] && roundTrips[i] <= limit && nodes[i].state() == nodeWell {
			t.turn.CompareAndSwap(from, from+uint32(i)) // unless a failure has moved the Client meanwhile
			return
		}
	}
}

// measure returns the round trip to a node, if it is ready in that cluster.
func (h *nodeHealth) measure(ctx context.Context, cluster string) (roundTrip time.Duration, ready bool) {
	const samples = 2 // the first may include the handshakes
	roundTrip = probeTimeout
	for range samples {
		start := time.Now()
		status, header := h.get(ctx, "/readyz")
		if status != http.StatusOK || header.Get(clusterHeader) != cluster {
			return 0, false
		}
		roundTrip = min(roundTrip, time.Since(start))
	}
	return roundTrip, true
}

// followParent moves a fork that has just found its cluster to the node of its parent, so that watches spread, too.
func (t *topology) followParent(cluster string) {
	if t.parent == nil {
		return
	}
	if known := t.parent.cluster.Load(); known != nil && *known == cluster && cluster != anyCluster {
		t.turnTo(t.parent.addressAt(t.parent.turn.Load()))
	}
}
