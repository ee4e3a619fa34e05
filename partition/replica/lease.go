package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
)

// Leases
//
// A primary may serve a read on its own only while no other replica can have become primary and accepted a write. So
// it needs a lease from every replica that could. Heartbeats renew the leases four times a second.
//
//	primary P                                    follower F
//	0.000 s  Heartbeat (sent at 0.000) ------>   0.010 s  takeover delay: no takeover from P until 1.610
//	0.020 s  <------ LeaseGrant (sent at 0.000)
//	         lease: P may read until 1.200
//
// The lease runs from when the heartbeat was sent. The takeover delay runs from when it arrived, and is longer by
// 0.4 s. So the lease expires first, whatever the network does, as long as two clocks do not drift apart by 0.4 s in
// 1.6 s. Clocks are never compared: each node reads only its own.
//
// Two more rules make it safe:
//
//   - A grant covers terms up to the ring version that the heartbeat named. A primary of a newer term must ask again.
//   - While the outcome of F's own proposal to take over from P is unknown, F grants P nothing. Later grants count
//     only once P has applied the map in which F took over. Otherwise P could still read a partition that it has lost
//     without knowing it.
//
// A restarted node has forgotten its grants. So it takes over no partition for the first 1.6 s.
//
// Nodes that are down
//
// The map marks a node as down if the Raft leader gets no response from it. Its heartbeats may arrive all the same,
// for example if the network loses only large packets. Then many requests do not reach the node. And it cannot change
// the map, so it could not drop a follower that fails. Therefore a node that is down leads no partition that another
// node can lead:
//
//   - The others soon respond to its heartbeats without a lease (health.Peer.DeniesLease). When their takeover delays
//     have run out, they take over.
//   - No primary hands over to it, and it takes over only if no other follower does.
//   - It drops no follower that responds, even without a lease. Otherwise it could end up alone with the data. It
//     gets no new maps, so it may not know that it is down. Any response must therefore count as a sign of life.
//
// The node is up again when the leader hears it, or when it restarts. Then it catches up and gets its primaries back.

// hasLease reports whether this node holds an unexpired lease from the peer that covers term.
func (p *peer) hasLease(term partition.Term) bool {
	return p.node.now < p.leaseUntil && p.leaseVersion >= partition.Version(term)
}

// sendHeartbeats sends one heartbeat to each peer that has a replica of a partition that this node leads, and requests
// the time if needed.
func (n *Node) sendHeartbeats() {
	for _, r := range n.replicas {
		if r == nil || r.primary == nil {
			continue
		}
		for _, pr := range r.primary.others {
			if pr.health.LastHeartbeat() != n.now || pr.heartbeatVersion != n.m.Version {
				pr.sendHeartbeat()
			}
		}
	}
	n.requestTime()
}

func (p *peer) sendHeartbeat() {
	n := p.node
	overdue := p.health.OnHeartbeatSent(n.now)
	if overdue {
		n.busyAt = n.now // tick at the full rate, to notice a failure in time
	}
	p.heartbeatVersion = n.m.Version
	n.out.send(p.id, partition.Control, p.newHeartbeat())
}

func (p *peer) newHeartbeat() *Heartbeat {
	n := p.node
	return &Heartbeat{
		Version: n.m.Version, Sent: n.now, Time: n.clock.at(n.now),
		Stopping: n.stopping, Full: n.full, StepsAside: n.health.Fitness() == health.StepsAside,
		Slow: n.health.IsSlow(), BadPath: p.health.HasBadPath(), DiskLatency: n.health.DiskLatency(),
	}
}

// onHeartbeat grants a lease and restarts the takeover delay.
func (p *peer) onHeartbeat(hb *Heartbeat) {
	n := p.node
	p.health.OnReport(health.Report{
		Stopping: hb.Stopping, Full: hb.Full, Slow: hb.Slow, BadPath: hb.BadPath, Disk: hb.DiskLatency,
	}, n.now)
	p.health.OnStepsAside(hb.StepsAside)
	p.observeTime(hb.Time, 0)

	if p.openTakeovers > 0 {
		return
	}

	g := &LeaseGrant{
		Version: hb.Version, Sent: hb.Sent, MinVersion: max(p.tookOverAt, n.upAt), Time: n.clock.at(n.now),
		Stopping: n.stopping, Full: n.full, DiskStuck: n.health.IsDiskStuck(n.now),
		Slow: n.health.IsSlow(), BadPath: p.health.HasBadPath(), DiskLatency: n.health.DiskLatency(),
	}
	if p.deniesLease(hb) {
		g.Version = 0
	} else {
		p.noTakeoverUntil = n.now.Add(n.cfg.TakeoverDelay)
		p.grantedVersion = max(p.grantedVersion, hb.Version)
	}
	n.out.send(p.id, partition.Control, g)
}

// deniesLease reports whether the peer gets no lease because it is down. If it has a newer map, it may be up again. And
// if this node is down itself, it could not take over.
func (p *peer) deniesLease(hb *Heartbeat) bool {
	n := p.node
	down := n.m.IsSilent(p.id) && hb.Version <= n.m.Version && !n.m.IsSilent(n.cfg.Self)
	return p.health.DeniesLease(down, n.now)
}

// onGrant extends the lease from the peer, unless the grant is stale.
func (p *peer) onGrant(g *LeaseGrant) {
	n := p.node
	p.health.OnReport(health.Report{
		Stopping: g.Stopping, Full: g.Full, Slow: g.Slow, BadPath: g.BadPath, Disk: g.DiskLatency,
	}, n.now)
	p.observeTime(g.Time, g.Sent)
	p.health.OnResponse(g.Sent, g.DiskStuck, n.now)

	if n.m.Version < g.MinVersion {
		p.leaseUntil = 0 // the peer has taken over from this node, whose clock may have stalled meanwhile
		return
	}
	if g.Sent < p.leaseStart || g.Sent > n.now {
		return
	}

	p.leaseStart = g.Sent
	p.leaseUntil = g.Sent.Add(n.cfg.LeaseDuration)
	p.leaseVersion = g.Version
	p.health.OnGrant(n.now)
}

// ReportClockStall records that the monotonic clock may have stood still, so that any lease may have expired. This node
// serves no reads until its followers have responded to a new heartbeat. Its own takeover delays are safe, because a
// stall only lengthens them. t replaces Config.Time, which lacks the lost time.
func (n *Node) ReportClockStall(t partition.Time, now health.Instant) {
	n.cfg.Time = t
	n.cfgTimeAt = now
	for _, p := range n.peers {
		p.leaseUntil = 0
		p.leaseStart = n.now + 1 // grants for earlier heartbeats do not count
	}
	if n.clock.known {
		n.clock.stalledAt = n.now
	}
	n.nextHeartbeat = 0
}

// hasLeases reports whether the primary holds a lease from every required replica.
func (p *primary) hasLeases() bool {
	for _, pr := range p.required {
		if !pr.hasLease(p.row.Term) && !failpoint.On(failpoint.ReadWithoutLease) {
			return false
		}
	}
	return true
}
