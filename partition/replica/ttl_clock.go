package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// All nodes share one clock for the expiry of values, because the times of day of two machines differ by
// minutes, and jump.
//
//   - On each node this clock runs at the speed of the node's own clock (Config), which does not jump.
//   - Beacons and grants carry the time. A node that hears a later time than its own adopts it. So no node's
//     time ever goes back, and each node is at most the delay of a message behind the fastest one.
//   - A node that has just started does not know how long it was down. It asks all peers. Until one of them
//     tells the time, it refuses operations that depend on it. If no node knows the time, because all have
//     just started or are lost, the node uses Config.Time, which comes from the machine's time of day. Only
//     in this case does a time of day that has jumped ahead end a value early. A time of day that is behind
//     may be set within ten minutes.
//   - A node whose clock has stood still, as in a virtual machine that was paused, may be behind. It refuses the
//     same operations until all peers that answer have told it the time. Otherwise a value would end early, by
//     as long as the clock stood still.

// ttlClock is this node's copy of the cluster's time.
type ttlClock struct {
	known  bool
	offset time.Duration // how far it is ahead of the node's own clock
	// uncertainty is by how much the cluster's time may have been later when this node first heard it, because the
	// answer needed some time to arrive. Values that are written here live longer by doubt, since the time
	// may still jump ahead by as much. It is the largest doubt about any peer, and shrinks with faster answers.
	uncertainty time.Duration
	// own: this node started with its machine's time of day, although it has values that other nodes may have
	// written. If that time turns out to be behind, the cluster's time jumps ahead, once: see WallClockSet.
	fromOwnWall bool
	// stood: this node's clock stood still before then, and the others have not told the time since. 0: it is
	// right.
	stalledAt health.Instant
}

// at returns the time, which may be behind if the clock has stood still; 0: it is not known.
func (c *ttlClock) at(now health.Instant) partition.Time {
	if !c.known {
		return 0
	}
	return partition.Time((c.offset + time.Duration(now)) / time.Microsecond)
}

// expiry returns when a value with this TTL ends that is written now.
func (c *ttlClock) expiry(ttl time.Duration, now health.Instant) partition.Time {
	return c.at(now).After(ttl + c.uncertainty)
}

// set adopts the time of another node.
func (c *ttlClock) set(t partition.Time, now health.Instant) {
	c.known, c.offset = true, time.Duration(t)*time.Microsecond-time.Duration(now)
}

// timeRequestTimeout is how long a node that does not know the time asks a silent peer before it uses its own. It
// waits because its machine's time of day may be ahead of the cluster's. The others would adopt that time,
// and all locks would end.
const timeRequestTimeout = 5 * time.Second

// requestTime asks all peers for the time if this node does not know it, or if its clock has stood still. Later
// every probe brings the time (probePaths). A node without a copy in sync, such as one that joins, never uses
// its own time, because it serves nothing before it has heard from others.
func (n *Node) requestTime() {
	if !n.up || n.clock.known && n.clock.stalledAt == 0 {
		return
	}
	noPeerKnows := true
	for i := range n.m.Peers {
		if n.m.Peers[i].ID == n.cfg.Self {
			continue
		}
		p := n.peer(n.m.Peers[i].ID)
		if p.health.LastHeartbeat() != n.now {
			p.sendHeartbeat()
		}
		noPeerKnows = noPeerKnows && (p.lacksTime || p.health.IsSuspectFor(timeRequestTimeout, n.now))
	}
	if n.clock.known {
		n.maybeEndStall()
		return
	}
	isInSync := func(r *localReplica) bool { return r != nil && r.inSync() }
	if noPeerKnows && slices.ContainsFunc(n.replicas, isInSync) || Failpoint(ownTime) {
		n.clock = ttlClock{known: true, offset: time.Duration(n.cfg.Time)*time.Microsecond - time.Duration(n.cfgTimeAt), fromOwnWall: n.hadEntries}
	}
}

// maybeEndStall trusts the time again when all peers have told it since this node's clock stood still, or are
// lost.
func (n *Node) maybeEndStall() {
	for i := range n.m.Peers {
		if id := n.m.Peers[i].ID; id != n.cfg.Self {
			if p := n.peer(id); p.timeConfirmedAt <= n.clock.stalledAt && !p.lacksTime && !p.health.IsSuspect(n.now) {
				return
			}
		}
	}
	n.clock.stalledAt = 0
}

const (
	// wallStepWindow is how long after a node's start a change of its machine's clock counts.
	wallStepWindow = 10 * time.Minute
	// minWallStep is the smallest change that counts. The clocks of two machines may differ by less.
	minWallStep = time.Minute
)

// WallClockSet says that the machine's time of day was set ahead since the start, and makes t the cluster's
// time. The change is believed only if the cluster's time comes from this node, because no other node knew
// it. Without the change, values would live longer by the error of the time of day.
func (n *Node) WallClockSet(t partition.Time, now health.Instant) (accepted bool) {
	n.setTime(now)
	if !n.clock.fromOwnWall || now.Sub(n.startedAt) > wallStepWindow || t < n.clock.at(now).After(minWallStep) {
		return false
	}
	n.clock.set(t, now)
	n.clock.fromOwnWall = false
	return true
}

// observeTime notes the time that the peer tells; 0: the peer does not know it. asked is when this node asked
// for it; 0: it did not ask.
func (p *peer) observeTime(t partition.Time, requestedAt health.Instant) {
	c, now := &p.node.clock, p.node.now
	p.lacksTime = t == 0
	p.timeConfirmedAt = max(p.timeConfirmedAt, requestedAt)
	switch {
	case c.known && t > c.at(now):
		// A much later time comes from a node whose machine's clock was set. Then the time no longer comes
		// from this node, and if its own clock is set, too, that must not count once more. A time that is a
		// little later proves nothing, because this node's own time comes back from its peers.
		c.fromOwnWall = c.fromOwnWall && t < c.at(now).After(minWallStep)
		c.set(t, now)
	case !c.known && t != 0 && requestedAt != 0:
		c.set(t, now)
		p.setUncertainty(now.Sub(requestedAt))
	}
	switch roundTrip := now.Sub(requestedAt); {
	case c.stalledAt != 0 && requestedAt > c.stalledAt:
		p.setUncertainty(max(p.uncertainty, roundTrip))
		p.node.maybeEndStall()
	case t != 0 && requestedAt >= p.leaseStart && roundTrip >= 0 && roundTrip < p.uncertainty:
		p.setUncertainty(roundTrip)
	}
}

// setUncertainty records how much later the peer's time may be than this node's.
func (p *peer) setUncertainty(uncertainty time.Duration) {
	c := &p.node.clock
	p.uncertainty, c.uncertainty = uncertainty, 0
	for _, other := range p.node.peers {
		c.uncertainty = max(c.uncertainty, other.uncertainty)
	}
}

// Time returns the time by which values expire; 0: this node does not know it yet, or its clock has stood
// still.
func (n *Node) Time(now health.Instant) partition.Time {
	if n.clock.stalledAt != 0 {
		return 0
	}
	return n.clock.at(now)
}
