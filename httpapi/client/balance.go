package client

import (
	"context"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"
)

// This file chooses the address for a request that does not go straight to its primary. A Client stays at one node for
// as long as that is well. Instances of a service all have the same list of addresses, so each moves to a random near
// one early on. Otherwise the first node would carry them all, and its failure would strike them all.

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

// spreadIfDue starts the spreading in the background, once, at a call that comes spreadAfter the first.
func (c *cluster) spreadIfDue(id string) {
	first := c.firstCall.Load()
	if first == nil {
		c.firstCall.Store(new(time.Now()))
	} else if !c.hasSpread.Load() && id != anyCluster && time.Since(*first) >= spreadAfter && !c.hasSpread.Swap(true) {
		go c.spread(c.pool.probeContext(), id)
	}
}

// spread moves to a random node that is well and ready in the cluster, and about as near as the nearest of those. It
// leaves out the addresses before the current one, which have already failed.
func (c *cluster) spread(ctx context.Context, id string) {
	from := c.turn.Load()
	nodes := slices.Clone(c.nodes()[int(from)%len(c.nodes()):])
	var probes sync.WaitGroup
	for i, n := range nodes {
		probes.Go(func() {
			n.get(ctx, readyPath) // its round trip may include the handshakes
			status, header := n.get(ctx, readyPath)
			if status != http.StatusOK || header.Get(clusterHeader) != id || n.verdict() != nodeWell {
				nodes[i] = nil
			}
		})
	}
	probes.Wait()

	nearest := probeTimeout
	for _, n := range nodes {
		if n != nil {
			nearest = min(nearest, n.roundTrip.get())
		}
	}
	for _, i := range rand.Perm(len(nodes)) {
		if nodes[i] != nil && nodes[i].roundTrip.get() <= nearFactor*nearest+nearSlack {
			c.turn.CompareAndSwap(from, from+uint32(i)) // unless a failure has moved the Client meanwhile
			return
		}
	}
}

// followParent moves a fork that has just found its cluster to the node of its parent, so that watches spread, too.
func (c *cluster) followParent(id string) {
	if c.parent == nil {
		return
	}
	if known := c.parent.id.Load(); known != nil && *known == id && id != anyCluster {
		c.turnTo(c.parent.nodeAt(c.parent.turn.Load()))
	}
}
