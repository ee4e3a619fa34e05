package replica

import (
	"time"

	"pipelinedht/partition"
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
//   - The others answer its beacons without a lease (refuses), as soon as they know that large messages to it get
//     lost, and otherwise after 15 s. So if only Raft's connections fail for a moment, no request has to wait.
//     When their last promises have run out, the others take over.
//   - No primary hands over to it, and it takes over only if no other copy does.
//   - It drops no copy that answers, although it has no leases. Otherwise it could remain alone with the data.
//     It may not know that it is down, because it gets no new maps. So an answer without a lease must be enough
//     to show that the other node works.
//
// The node is no longer down when the leader hears it, or when it has started again. Then it catches up, and gets
// back what it should lead.

// peer is another node: the leases and promises between it and this one, and its state as it reports it.
type peer struct {
	node *Node // this one
	id   partition.NodeID
	inc  partition.Incarnation // the highest that this node knows
	gone bool                  // its address has refused a connection since its last message

	stopping time.Duration // when it said that it will stop, in this incarnation; 0: it has not
	full     bool          // its disk is nearly full
	stuck    bool          // its store accepts nothing
	timeless bool          // it does not know the cluster's time
	told     time.Duration // when this node sent the last question that it has answered with the time
	doubt    time.Duration // how much later its time may be than it has told; see ttlClock.doubt

	// The lease that it grants this node, for terms up to leaseVersion.
	leaseSent    time.Duration // of the Beacon that it answers
	leaseUntil   time.Duration
	leaseVersion partition.Version // 0: it refuses
	granted      time.Duration     // when the last Grant that counted arrived, with a lease or without

	// The promise that this node made to the peer, for terms up to promiseVersion.
	// Invariant: on a common clock a lease at the peer ends before promiseUntil here.
	promiseUntil   time.Duration
	promiseVersion partition.Version

	down time.Duration // since when its beacons arrive although it is down; 0: it is not down

	// takingOver counts this node's proposals to take over from the peer whose outcome is unknown.
	// Invariant: while it is above 0 nothing is granted.
	takingOver int
	// tookOverAt is the last ring version at which this node became primary of a partition that the peer may
	// have led.
	tookOverAt partition.Version

	beaconSent    time.Duration     // the last one
	beaconVersion partition.Version // the version that it named
	unanswered    time.Duration     // the first beacon since the peer's last message; 0: none

	reach
	ackedAt  time.Duration // when it last acknowledged anything
	inFlight int           // bytes of entries sent to it and not acknowledged
	blocked  []*progress   // copies that wait until inFlight is below Config.MaxInflightBytes
}

// peer returns the state that this node keeps of another node. The first call makes it.
func (n *Node) peer(id partition.NodeID) *peer {
	p := n.peers[id]
	if p == nil {
		// A grant for an earlier beacon does not count, because that beacon was not sent by this process.
		p = &peer{node: n, id: id, granted: n.now, leaseSent: n.now}
		n.peers[id] = p
	}
	return p
}

// isDraining reports whether the peer must get no new role and lose its present ones: see "Draining".
func (p *peer) isDraining() bool { return p.stopping != 0 || p.full }

func (p *peer) noteDraining(stopping, full bool) {
	if stopping && p.stopping == 0 {
		p.stopping = p.node.now
	}
	p.full = full
}

// leases reports whether the peer's lease to this node runs for a term.
func (p *peer) leases(term partition.Term) bool {
	return p.node.now < p.leaseUntil && p.leaseVersion >= partition.Version(term)
}

// sendHeartbeats asks for grants for the partitions of which this node is primary, and asks other peers for the
// time.
func (n *Node) sendHeartbeats() {
	for _, c := range n.copies {
		if c == nil || c.primary == nil {
			continue
		}
		for _, pr := range c.primary.others {
			if pr.beaconSent != n.now || pr.beaconVersion != n.m.Version {
				pr.sendBeacon()
			}
		}
	}
	n.askTime()
}

func (p *peer) sendBeacon() {
	n := p.node
	if p.unanswered == 0 || !p.isAsked() {
		p.unanswered = n.now
	} else {
		n.busy = n.now // a lost message must be noticed in time
	}
	if p.ungranted == 0 {
		p.ungranted = n.now
	}
	p.beaconSent, p.beaconVersion = n.now, n.m.Version
	n.out.send(p.id, partition.Control, p.beacon())
}

// beacon returns a Beacon for the peer.
func (p *peer) beacon() *Heartbeat {
	n := p.node
	return &Heartbeat{
		Version: n.m.Version, Sent: n.now, Time: n.clock.at(n.now),
		Stopping: n.stopping, Full: n.full, Slow: n.speed.isSlow(), Late: p.late, Latency: n.storing.took.pace(),
	}
}

// isAsked reports whether the peer gets beacons regularly.
func (p *peer) isAsked() bool { return p.node.now-p.beaconSent <= p.node.cfg.SuspectTimeout/2 }

// isLost reports whether the peer's process is gone, or has sent nothing for Config.SuspectTimeout although it got
// beacons all the time.
func (p *peer) isLost() bool {
	n := p.node
	return p.gone || p.unanswered != 0 && p.isAsked() && n.now-max(p.unanswered, n.resumed) > n.cfg.SuspectTimeout
}

// onBeacon makes a promise and grants a lease.
func (p *peer) onBeacon(b *Heartbeat) {
	n := p.node
	p.noteDraining(b.Stopping, b.Full)
	p.noteSpeed(b.Slow, b.Late, b.Latency)
	p.hearTime(b.Time, 0)
	if p.takingOver > 0 {
		return
	}
	g := &LeaseGrant{
		Version: b.Version, Sent: b.Sent, Taken: max(p.tookOverAt, n.upAt), Time: n.clock.at(n.now),
		Stopping: n.stopping, Full: n.full, Stuck: n.storing.isStuck(n),
		Slow: n.speed.isSlow(), Late: p.late, Latency: n.storing.took.pace(),
	}
	if p.refuses(b) {
		g.Version = 0
	} else {
		p.promiseUntil = n.now + n.cfg.TakeoverDelay
		p.promiseVersion = max(p.promiseVersion, b.Version)
	}
	n.out.send(p.id, partition.Control, g)
}

// refuses reports whether the peer gets no lease because it is down. If it has a newer map, it may be back. And a
// node that is down itself could not take over.
func (p *peer) refuses(b *Heartbeat) bool {
	n := p.node
	if !n.m.IsSilent(p.id) || b.Version > n.m.Version || n.m.IsSilent(n.cfg.Self) {
		p.down = 0
		return false
	}
	if p.down == 0 {
		p.down = n.now
	}
	return p.isUnreached() || n.now-p.down > 3*n.cfg.SlowTimeout
}

// onGrant notes a lease.
func (p *peer) onGrant(g *LeaseGrant) {
	n := p.node
	p.noteDraining(g.Stopping, g.Full)
	p.noteSpeed(g.Slow, g.Late, g.Latency)
	p.stuck = g.Stuck
	p.hearTime(g.Time, g.Sent)
	p.noteReply(g.Sent)
	if n.m.Version < g.Taken {
		p.leaseUntil = 0 // the peer has taken over from this node, which may have stood still meanwhile
		return
	}
	if g.Sent < p.leaseSent || g.Sent > n.now {
		return
	}
	p.leaseSent, p.leaseUntil, p.leaseVersion = g.Sent, g.Sent+n.cfg.LeaseDuration, g.Version
	p.granted = n.now
}

// LoseLeases says that the clock may have stood still, so that the leases may have run out. This node reads
// nothing until the others have answered a new beacon. Its own promises do no harm, because they last longer.
// t is what Config.Time would be at a start now. The old value does not have the time that was lost.
func (n *Node) LoseLeases(t partition.Time, now time.Duration) {
	n.cfg.Time, n.timeFrom = t, now
	for _, p := range n.peers {
		p.leaseUntil, p.leaseSent = 0, n.now+1 // answers to earlier beacons do not count
	}
	if n.clock.known {
		n.clock.stood = n.now
	}
	n.nextHeartbeat = 0
}
