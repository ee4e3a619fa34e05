package replica

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// reach is how the network carries data to a peer. A path with a wrong MTU lets every beacon through and loses
// all data. So every two seconds the peer gets a probe of 10 KiB, on the lane for large data. After 5 s without
// an answer the peer counts as silent, whatever its beacons say. So a copy that gets no data holds no write up.
//
// Both ends of a bad path see the same. So only a comparison shows which node is to blame:
//
//	this node reaches      and not     the fault is
//	other peers            the peer    at the peer, which is told (Late)
//	no peer                            here: this node drops no copy, and says of itself that it is slow
//
// With three zones or more, "other peers" are those in other zones, because the line to a whole zone may be bad.
//
// If only the path between two nodes is bad, each blames the other one, and both count as slow. Then neither
// leads a partition, so no request needs the path.
type reach struct {
	replies timings // how long beacons took until their grants came
	// lost is since when large messages have no answer, although beacons have; 0: the last one was answered.
	lost      time.Duration
	woke      time.Duration    // when it last answered again after it had not answered beacons for a while
	ungranted time.Duration    // the first beacon since the last grant; 0: none
	probes    [4]time.Duration // Beacon.Sent of the last probes, the newest first
	retried   time.Duration    // the value of lost for which a probe was sent on the Small lane
	lateSince time.Duration    // since when the network to the peer has been worse than to most others; 0: it is not
	late      bool             // the peer is told that its network is bad

	// What the peer says:
	heard      time.Duration // when it last said so
	slow       bool          // it takes writes badly
	pace       LatencyBucket // of its store
	complained time.Duration // when it last said that the network of this node is bad; 0: it does not say so
}

// noteSpeed notes what a beacon or a grant says.
func (p *peer) noteSpeed(slow, late bool, pace LatencyBucket) {
	p.heard, p.slow, p.pace, p.complained = p.node.now, slow, pace, 0
	if late {
		p.complained = p.node.now
	}
}

// probePeers sends a probe to every peer when it is time.
func (s *speed) probePeers(n *Node) {
	if n.now-s.probed < n.cfg.ProbeInterval {
		return
	}
	s.probed = n.now
	for i := range n.m.Peers {
		if id := n.m.Peers[i].ID; id != n.cfg.Self {
			n.peer(id).probe()
		}
	}
}

// probe sends a large message, and a beacon behind it on the same connection. The beacon arrives only if the
// large message does. Nodes of all releases answer it.
func (p *peer) probe() {
	n := p.node
	if p.isQuiet() || p.lost == 0 {
		p.lost = n.now
	}
	if p.beaconSent != n.now {
		p.sendBeacon()
	}
	b := p.beacon()
	b.Sent-- // so that its grant differs from the one for the beacon on the Control lane
	copy(p.probes[1:], p.probes[:])
	p.probes[0] = b.Sent
	lane := partition.Bulk
	if n.now-p.lost > n.cfg.AckTimeout/2 && p.retried != p.lost {
		// Perhaps there is only a large value in front. The Small lane shows that. It gets one such probe and no
		// more, because small operations must go on if the path is bad.
		lane, p.retried = partition.Small, p.lost
	}
	// No partition has term 0, so the receiver ignores this Report.
	n.out.sendNow(p.id, lane, &Report{Keys: [][]byte{make([]byte, n.cfg.ProbeBytes)}})
	n.out.sendNow(p.id, lane, b)
}

// isQuiet reports whether the peer does not answer beacons either. Then it proves nothing that a probe has no
// answer. A peer that waits for the outcome of a take-over sends messages, but no grants.
func (p *peer) isQuiet() bool {
	lacks := func(since time.Duration) bool { return since != 0 && p.node.now-since > p.node.cfg.SuspectTimeout }
	return p.gone || lacks(p.unanswered) || lacks(p.ungranted)
}

// endQuiet forgets what was measured while the peer answered no beacons. It says nothing about the network.
func (p *peer) endQuiet() {
	if !p.isQuiet() {
		return
	}
	p.woke = p.node.now
	if p.lost != 0 {
		p.lost = p.node.now
	}
}

// noteSign notes that the peer has sent something.
func (p *peer) noteSign() {
	p.endQuiet()
	p.gone, p.unanswered = false, 0
}

// noteReply notes that the peer has answered the Beacon that was sent at that time.
func (p *peer) noteReply(sent time.Duration) {
	n := p.node
	p.endQuiet()
	p.ungranted = 0
	switch slices.Index(p.probes[:], sent) {
	case -1:
		if sent >= p.woke {
			p.replies.add(max(n.now-sent, 0))
		}
	case 0:
		p.noteArrival()
		p.lost = 0
	default: // a later probe is on its way
		p.noteArrival()
		p.lost = n.now
	}
}

// noteArrival notes that the peer has acknowledged data as large as a probe. A probe may wait behind such
// messages.
func (p *peer) noteArrival() {
	if !p.isLocal() {
		p.node.speed.arrived = p.node.now
	}
	if p.lost != 0 {
		p.lost = p.node.now
	}
}

// isLocal reports whether the path to the peer says nothing about this node's line to the other zones.
func (p *peer) isLocal() bool { return slices.Contains(p.node.speed.local, p.id) }

// localPeers returns the other nodes in the zone of self, if two more zones are up to compare that zone with.
func localPeers(m *partition.Map, self partition.NodeID) (local []partition.NodeID) {
	me, _ := m.Peer(self)
	var remote []partition.NodeID
	for _, p := range m.Peers {
		if p.Zone == me.Zone {
			local = append(local, p.ID)
		} else if !m.IsSilent(p.ID) {
			remote = append(remote, p.ID)
		}
	}
	if spread.Of(m, remote) < spread.TwoZones {
		return nil
	}
	return without(local, self)
}

// answers reports whether the peer answers at present, so that others can be compared with it.
func (p *peer) answers() bool {
	return p.node.now-p.granted <= 3*p.node.cfg.ProbeInterval && !p.isLost()
}

// isUnreached reports whether the peer has answered no large message for Config.AckTimeout.
func (p *peer) isUnreached() bool {
	return p.lost != 0 && p.node.now-max(p.lost, p.node.resumed) > p.node.cfg.AckTimeout
}

// isDeaf reports whether large messages do not reach the peer, and the fault is there.
func (p *peer) isDeaf() bool { return p.misses(p.lost) }

// misses reports whether the peer does not get what this node has sent since then; 0: nothing. If no other peer
// has got a large message since then either, the fault may be here.
func (p *peer) misses(since time.Duration) bool {
	n := p.node
	return since != 0 && n.now-max(since, n.resumed) > n.cfg.AckTimeout && (n.speed.arrived > since || n.speed.peers == 1)
}

// path returns the Pace of the network to the peer.
func (p *peer) path() LatencyBucket {
	pace := p.replies.pace()
	if p.lost != 0 {
		pace = max(pace, paceOf(p.node.now-max(p.lost, p.node.resumed)))
	}
	return pace
}

// judgePath finds out whether the peer must be told that its network is bad. all has the paths to all peers. If
// there is only one peer, nothing can be compared, and only lost messages count.
func (p *peer) judgePath(all paces) {
	if !p.answers() {
		p.lateSince, p.late = 0, false
		return
	}
	n, pace := p.node, p.path()
	all[pace]--
	isWorse := pace >= slowPath && all.areTenfold(pace) || n.speed.peers == 1 && p.isDeaf()
	switch {
	case !isWorse:
		p.lateSince = 0
	case p.lateSince == 0:
		p.lateSince = n.now
	}
	p.late = isWorse && (n.now-p.lateSince >= n.cfg.SlowTimeout || p.isDeaf())
}
