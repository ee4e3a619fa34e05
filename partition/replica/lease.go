package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Leases and promises
//
// A primary may answer a read alone only while no other copy can have become primary and accepted a write. So
// it needs a promise of every copy that could do that: a lease, which is renewed four times a second.
//
//	primary h                                backup g
//	0.000 s  Beacon (sent at 0.000) ------>  0.010 s  promise: until 1.610 I take nothing over from h
//	0.020 s  <------ Grant (sent at 0.000)
//	         lease: until 1.200 I may read
//
// The lease runs from when the Beacon was sent, the promise from when it arrived, and the promise is longer
// by 0.4 s. So the lease ends first, whatever the network does, as long as two clocks do not drift apart by
// 0.4 s in 1.6 s. Clocks are never compared, because each node reads only its own.
//
// Two more rules make it safe:
//
//   - A Grant covers terms up to the ring version that the Beacon named. A primary of a newer term must ask
//     again.
//   - While the outcome of g's own proposal to take over from h is unknown, g grants h nothing. Later Grants
//     count only when h has applied the map in which g took over. Otherwise h could still read a partition
//     that it has lost without knowing it.
//
// A node that starts has forgotten its promises. So it does not take over any partition for the first 1.6 s.
//
// Nodes that are down
//
// The map says that a node is down if Raft's leader gets no answer from it. Its beacons may arrive all the same,
// for example if the network loses only large packets. Then many requests do not reach the node. And it cannot
// change the map, so it could not drop a copy that fails. Therefore a node that is down leads no partition that
// another node can lead:
//
//   - The others soon respond to its heartbeats without a lease (health.Peer.DeniesLease). When their takeover
//     delays have run out, they take over.
//   - No primary hands over to it, and it takes over only if no other copy does.
//   - It drops no copy that answers, although it has no leases. Otherwise it could remain alone with the data.
//     It may not know that it is down, because it gets no new maps. So an answer without a lease must be enough
//     to show that the other node works.
//
// The node is no longer down when the leader hears it, or when it has started again. Then it catches up, and gets
// back what it should lead.

// hasLease reports whether the peer's lease to this node runs for a term.
func (p *peer) hasLease(term partition.Term) bool {
	return p.node.now < p.leaseUntil && p.leaseVersion >= partition.Version(term)
}

// sendHeartbeats asks for grants for the partitions of which this node is primary, and asks other peers for the
// time.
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
	if overdue := p.health.OnHeartbeatSent(n.now); overdue {
		n.busyAt = n.now // a lost message must be noticed in time
	}
	p.heartbeatVersion = n.m.Version
	n.out.send(p.id, partition.Control, p.newHeartbeat())
}

// newHeartbeat returns a Beacon for the peer.
func (p *peer) newHeartbeat() *Heartbeat {
	n := p.node
	return &Heartbeat{
		Version: n.m.Version, Sent: n.now, Time: n.clock.at(n.now),
		Stopping: n.stopping, Full: n.full, Slow: n.health.IsSlow(), BadPath: p.health.HasBadPath(), DiskLatency: n.health.DiskLatency(),
	}
}

// onHeartbeat makes a promise and grants a lease.
func (p *peer) onHeartbeat(hb *Heartbeat) {
	n := p.node
	p.health.OnReport(health.Report{Stopping: hb.Stopping, Full: hb.Full, Slow: hb.Slow, BadPath: hb.BadPath, Disk: hb.DiskLatency}, n.now)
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

// deniesLease reports whether the peer gets no lease because it is down. If it has a newer map, it may be back. And a
// node that is down itself could not take over.
func (p *peer) deniesLease(hb *Heartbeat) bool {
	n := p.node
	down := n.m.IsSilent(p.id) && hb.Version <= n.m.Version && !n.m.IsSilent(n.cfg.Self)
	return p.health.DeniesLease(down, n.now)
}

// onGrant notes a lease.
func (p *peer) onGrant(g *LeaseGrant) {
	n := p.node
	p.health.OnReport(health.Report{Stopping: g.Stopping, Full: g.Full, Slow: g.Slow, BadPath: g.BadPath, Disk: g.DiskLatency}, n.now)
	p.observeTime(g.Time, g.Sent)
	p.health.OnResponse(g.Sent, g.DiskStuck, n.now)
	if n.m.Version < g.MinVersion {
		p.leaseUntil = 0 // the peer has taken over from this node, which may have stood still meanwhile
		return
	}
	if g.Sent < p.leaseStart || g.Sent > n.now {
		return
	}
	p.leaseStart, p.leaseUntil, p.leaseVersion = g.Sent, g.Sent.Add(n.cfg.LeaseDuration), g.Version
	p.health.OnGrant(n.now)
}

// LoseLeases says that the clock may have stood still, so that the leases may have run out. This node reads
// nothing until the others have answered a new beacon. Its own promises do no harm, because they last longer.
// t is what Config.Time would be at a start now. The old value does not have the time that was lost.
func (n *Node) LoseLeases(t partition.Time, now health.Instant) {
	n.cfg.Time, n.cfgTimeAt = t, now
	for _, p := range n.peers {
		p.leaseUntil, p.leaseStart = 0, n.now+1 // answers to earlier beacons do not count
	}
	if n.clock.known {
		n.clock.stalledAt = n.now
	}
	n.nextHeartbeat = 0
}

// hasLeases reports whether all copies in required have granted a lease that is still valid.
func (p *primary) hasLeases() bool {
	for _, pr := range p.required {
		if !pr.hasLease(p.row.Term) && !Failpoint(readWithoutLease) {
			return false
		}
	}
	return true
}
