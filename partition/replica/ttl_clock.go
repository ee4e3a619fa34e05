package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
)

// The TTL clock
//
// Values expire by one clock that all nodes share, because wall clocks differ by minutes, and jump.
//
//   - On each node the TTL clock runs at the rate of the monotonic clock.
//   - Heartbeats and lease grants carry its time. A node that receives a later time than its own adopts it. So no
//     node's time ever goes back, and each node is at most one message delay behind the fastest.
//   - A node that has just started does not know how long it was off. It requests the time from all peers, and until
//     one responds, rejects operations that depend on it. If no peer knows the time, because all have just started or
//     are suspect, the node uses Config.Time, which comes from its wall clock. Only then can a wall clock that is
//     ahead expire a value early. One that is behind may still be corrected within ten minutes.
//   - After a clock stall, as in a paused virtual machine, a node may be behind. It rejects the same operations until
//     all responding peers have confirmed the time. Otherwise a value would expire early, by the length of the stall.
//
// Adopting the latest time has a price. If a node's clock runs fast while it is cut off, values expire early by that
// difference once it reconnects, which is milliseconds under NTP. And a wrong step ahead in those first ten minutes
// cannot be told from a correction, so it expires values early too.

// ttlClock is this node's view of the TTL clock.
type ttlClock struct {
	known  bool
	offset time.Duration // from the monotonic clock
	// uncertainty is how far this node may be behind its peers, because their responses took time to arrive, or
	// have yet to. The clock may still jump ahead by as much, so it is added to the TTL of values written here. It is the
	// maximum over the peers in the map, and shrinks with faster responses.
	uncertainty time.Duration
	// fromOwnWall is set if the time came from this node's wall clock, although the node has values that others may
	// have written. If that clock turns out to be behind, the TTL clock jumps ahead, once: see ReportWallClockStep.
	fromOwnWall bool
	// stalledAt is the time of a clock stall after which the peers have yet to confirm the time; otherwise zero.
	stalledAt health.Instant
}

// at returns the time, which may be behind after a clock stall, or 0 if it is unknown.
func (c *ttlClock) at(now health.Instant) partition.Time {
	if !c.known {
		return 0
	}
	return partition.Time((c.offset + time.Duration(now)) / time.Microsecond)
}

// expiry returns when a value that is written now with this TTL expires.
func (c *ttlClock) expiry(ttl time.Duration, now health.Instant) partition.Time {
	return c.at(now).After(ttl + c.uncertainty)
}

func (c *ttlClock) set(t partition.Time, now health.Instant) {
	c.known = true
	c.offset = time.Duration(t)*time.Microsecond - time.Duration(now)
}

// TimeTolerance is the precision with which a node stores the time. So after a full outage, the Config.Time of two nodes
// may differ by twice as much, although their wall clocks are right.
const TimeTolerance = 100 * time.Millisecond

// timeRequestTimeout is how long a node that lacks the time waits for a suspect peer before it uses its own wall clock.
// That clock may be ahead. The others would adopt its time, and all locks would expire. A stalled node waits as long.
const timeRequestTimeout = 5 * time.Second

// requestTime requests the time from all peers if it is unknown, or after a clock stall. Otherwise every path probe
// brings it. A node without an in-sync replica, such as a joining one, never falls back to its wall clock, whose offset
// from the TTL clock it may not know.
func (n *Node) requestTime() {
	isTrusted := n.clock.known && n.clock.stalledAt == 0
	if !n.up || isTrusted {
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
	needsOwnTime := noPeerKnows && slices.ContainsFunc(n.replicas, isInSync)
	if needsOwnTime || failpoint.On(failpoint.OwnTime) {
		offset := time.Duration(n.cfg.Time)*time.Microsecond - time.Duration(n.cfgTimeAt)
		n.clock = ttlClock{known: true, offset: offset, fromOwnWall: n.hadEntries}
		n.allowForPeersAhead()
	}
}

// awaitsTime reports whether a learner must get the time before its promotion, which would let it fall back to its wall
// clock. A former replica has had the time, and writes may be waiting for it.
func (pr *progress) awaitsTime() bool { return pr.lacksTime && !pr.primary.row.HasData(pr.id) }

// allowForPeersAhead is called with this node's first time, which may go back to some node's Config.Time. A peer has a
// later one if it has resumed at the same moment, or has outlived all others while it was cut off. Its response settles that.
func (n *Node) allowForPeersAhead() {
	for i := range n.m.Peers {
		if id := n.m.Peers[i].ID; id != n.cfg.Self {
			n.peer(id).uncertainty = 2 * TimeTolerance
		}
	}
	n.updateUncertainty()
}

// maybeEndStall trusts the time again once every peer has responded since the stall, lacks the time, or is suspect. The
// last two may be news from before the stall. So unless a peer has confirmed the time, such peers get timeRequestTimeout
// to respond.
func (n *Node) maybeEndStall() {
	var isConfirmed, mayRespond bool
	for i := range n.m.Peers {
		if n.m.Peers[i].ID == n.cfg.Self {
			continue
		}
		p := n.peer(n.m.Peers[i].ID)
		switch {
		case p.timeConfirmedAt > n.clock.stalledAt:
			isConfirmed = isConfirmed || !p.lacksTime
		case p.lacksTime || p.health.IsSuspect(n.now):
			mayRespond = mayRespond || !p.health.IsUnreachable()
		default:
			return
		}
	}

	if isConfirmed || !mayRespond || n.now.Sub(n.clock.stalledAt) >= timeRequestTimeout {
		n.clock.stalledAt = 0
	}
}

const (
	// wallStepWindow is how long after a node's start a step of its wall clock counts.
	wallStepWindow = 10 * time.Minute
	// minWallStep is the smallest step that counts. Two wall clocks may differ by less.
	minWallStep = time.Minute
)

// ReportWallClockStep records that the wall clock was set ahead since the start, which would make the time t. The step
// is accepted only if the TTL clock came from this node's wall clock, because no peer knew the time. Without it,
// values would outlive their TTL by the error of that clock.
func (n *Node) ReportWallClockStep(t partition.Time, now health.Instant) (accepted bool) {
	n.setTime(now)
	if !n.clock.fromOwnWall || now.Sub(n.startedAt) > wallStepWindow || t < n.clock.at(now).After(minWallStep) {
		return false
	}
	n.clock.set(t, now)
	n.clock.fromOwnWall = false
	return true
}

// observeTime handles the time t from the peer, which is 0 if the peer lacks it. requestedAt is when this node sent the
// heartbeat that the peer responds to, or zero if t is unsolicited.
func (p *peer) observeTime(t partition.Time, requestedAt health.Instant) {
	c := &p.node.clock
	now := p.node.now
	p.lacksTime = t == 0
	p.timeConfirmedAt = max(p.timeConfirmedAt, requestedAt)

	switch {
	case c.known && t > c.at(now):
		// A much later time comes from a node whose wall clock was set. Then the time no longer comes from this node,
		// and a step of its own wall clock must not count a second time. A slightly later time proves nothing,
		// because this node's own time comes back from its peers.
		c.fromOwnWall = c.fromOwnWall && t < c.at(now).After(minWallStep)
		c.set(t, now)
	case !c.known && t != 0 && requestedAt != 0:
		c.set(t, now)
		p.node.allowForPeersAhead()
		p.setUncertainty(now.Sub(requestedAt))
	}

	roundTrip := now.Sub(requestedAt)
	switch {
	case c.stalledAt != 0 && requestedAt > c.stalledAt:
		p.setUncertainty(max(p.uncertainty, roundTrip))
		p.node.maybeEndStall()
	case t != 0 && requestedAt >= p.leaseStart && roundTrip >= 0 && roundTrip < p.uncertainty:
		p.setUncertainty(roundTrip)
	}
}

// setUncertainty records how far the peer's time may be ahead of this node's.
func (p *peer) setUncertainty(uncertainty time.Duration) {
	p.uncertainty = uncertainty
	p.node.updateUncertainty()
}

func (n *Node) updateUncertainty() {
	n.clock.uncertainty = 0
	for i := range n.m.Peers {
		if p := n.peers[n.m.Peers[i].ID]; p != nil {
			n.clock.uncertainty = max(n.clock.uncertainty, p.uncertainty)
		}
	}
}

// Time returns the time of the TTL clock, or 0 while it is unknown, or unconfirmed after a clock stall.
func (n *Node) Time(now health.Instant) partition.Time {
	if n.clock.stalledAt != 0 {
		return 0
	}
	return n.clock.at(now)
}
