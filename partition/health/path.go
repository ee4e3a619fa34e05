package health

import (
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// path is how the network carries data to a peer. A path with a wrong MTU lets every heartbeat through and loses
// all data. So every two seconds the peer gets a large probe. After 5 s without a response the peer is suspect,
// whatever its heartbeats say. So a replica that gets no data holds up no write.
//
// Both ends of a bad path see the same. So only a comparison shows which node is to blame:
//
//	this node reaches      and not     the fault is
//	other peers            the peer    at the peer, which is told (Report.BadPath)
//	no peer                            here: this node drops no replica, and reports itself as slow
//
// With three zones or more, "other peers" are those in other zones, because the link to a whole zone may be bad.
//
// If only the path between two nodes is bad, each blames the other one, and both count as slow. Then neither
// leads a partition, so no request needs the path.
type path struct {
	roundTrips     latencies  // of heartbeats
	lostSince      Instant    // since when large messages have no response, although heartbeats have; zero if the last one had
	wokeAt         Instant    // when the peer last responded again after it had been quiet
	ungrantedSince Instant    // the first heartbeat since the last response; zero if there was none
	probes         [4]Instant // the timestamps of the last probes, the newest first
	retriedFor     Instant    // the value of lostSince for which a probe took the lane for small messages
	worseSince     Instant    // since when the path has been worse than most others; zero if it is not
	bad            bool       // see HasBadPath
}

// ProbesDue reports whether it is time to probe all peers, and if so begins the next interval.
func (m *Monitor) ProbesDue(now Instant) bool {
	if now.Sub(m.probedAt) < m.limits.ProbeInterval {
		return false
	}
	m.probedAt = now
	return true
}

// NextProbe records a probe: a large message, and a heartbeat behind it on the same connection. It returns the
// timestamp for that heartbeat, and the lane for both.
func (p *Peer) NextProbe(now Instant) (sent Instant, lane partition.Lane) {
	path := &p.path
	if p.isQuiet(now) || path.lostSince == 0 {
		path.lostSince = now
	}
	sent = now - 1 // so that its response differs from the one to an ordinary heartbeat
	copy(path.probes[1:], path.probes[:])
	path.probes[0] = sent
	if now.Sub(path.lostSince) > p.monitor.limits.AckTimeout/2 && path.retriedFor != path.lostSince {
		// Perhaps there is only a large value in front. The Small lane shows that. It gets one such probe and no
		// more, because small operations must go on if the path is bad.
		path.retriedFor = path.lostSince
		return sent, partition.Small
	}
	return sent, partition.Bulk
}

// isQuiet reports whether the peer does not respond to heartbeats either. Then a lost probe proves nothing. A peer
// that waits for the outcome of a takeover sends messages, but no grants.
func (p *Peer) isQuiet(now Instant) bool {
	overdue := func(since Instant) bool { return since != 0 && now.Sub(since) > p.monitor.limits.SuspectTimeout }
	return p.refused || overdue(p.unansweredSince) || overdue(p.path.ungrantedSince)
}

// endQuiet discards what was measured while the peer was quiet. It says nothing about the network.
func (p *Peer) endQuiet(now Instant) {
	if !p.isQuiet(now) {
		return
	}
	p.path.wokeAt = now
	if p.path.lostSince != 0 {
		p.path.lostSince = now
	}
}

// measurePath records the response to the heartbeat or probe with the timestamp sent.
func (p *Peer) measurePath(sent, now Instant) {
	p.endQuiet(now)
	path := &p.path
	path.ungrantedSince = 0
	switch slices.Index(path.probes[:], sent) {
	case -1:
		if sent >= path.wokeAt {
			path.roundTrips.add(max(now.Sub(sent), 0))
		}
	case 0:
		p.OnLargeAck(now)
		path.lostSince = 0
	default: // a later probe is on its way
		p.OnLargeAck(now)
		path.lostSince = now
	}
}

// OnLargeAck records that the peer has acknowledged data as large as a probe. A probe may wait behind such messages.
func (p *Peer) OnLargeAck(now Instant) {
	if !p.isLocal() {
		p.monitor.arrivedAt = now
	}
	if p.path.lostSince != 0 {
		p.path.lostSince = now
	}
}

// SetPeers takes the zones of the peers from a map in which they have changed.
func (m *Monitor) SetPeers(agreed *partition.Map) { m.local = localPeers(agreed, m.self) }

// isLocal reports whether the path to the peer says nothing about this node's link to the other zones.
func (p *Peer) isLocal() bool { return slices.Contains(p.monitor.local, p.id) }

// localPeers returns the other nodes in the zone of self, if two more zones are up to compare that zone with.
func localPeers(m *partition.Map, self partition.NodeID) (local []partition.NodeID) {
	me, _ := m.Peer(self)
	var remote []partition.NodeID
	for _, p := range m.Peers {
		switch {
		case p.ID == self:
		case p.Zone == me.Zone:
			local = append(local, p.ID)
		case !m.IsSilent(p.ID):
			remote = append(remote, p.ID)
		}
	}
	if spread.Of(m, remote) < spread.TwoZones {
		return nil
	}
	return local
}

// isResponding reports whether the peer responds at present, so that others can be compared with it.
func (p *Peer) isResponding(now Instant) bool {
	return now.Sub(p.grantedAt) <= 3*p.monitor.limits.ProbeInterval && !p.IsSuspect(now)
}

// losesProbes reports whether the peer has responded to no large message for AckTimeout.
func (p *Peer) losesProbes(now Instant) bool {
	return p.path.lostSince != 0 && p.monitor.awakeSince(p.path.lostSince, now) > p.monitor.limits.AckTimeout
}

// isBlackholed reports whether large messages do not reach the peer, and the fault is there.
func (p *Peer) isBlackholed(now Instant) bool { return p.misses(p.path.lostSince, now) }

// misses reports whether the peer does not get what this node has sent since then; zero stands for nothing. If no
// other peer has got a large message since then either, the fault may be here.
func (p *Peer) misses(since, now Instant) bool {
	m := p.monitor
	return since != 0 && m.awakeSince(since, now) > m.limits.AckTimeout && (m.arrivedAt > since || m.responding == 1)
}

// pathLatency returns the latency to the peer. A lost probe counts with its age.
func (p *Peer) pathLatency(now Instant) LatencyBucket {
	latency := p.path.roundTrips.median()
	if p.path.lostSince != 0 {
		latency = max(latency, bucketOf(p.monitor.awakeSince(p.path.lostSince, now)))
	}
	return latency
}

// evaluatePath decides HasBadPath. all has the paths to all peers. If there is only one peer, nothing can be
// compared, and only lost messages count.
func (p *Peer) evaluatePath(all histogram, now Instant) {
	m, path := p.monitor, &p.path
	if !p.isResponding(now) {
		path.worseSince, path.bad = 0, false
		return
	}
	latency := p.pathLatency(now)
	all[latency]--
	isWorse := latency >= minSlowPath && all.mostAreTenfoldFaster(latency) || m.responding == 1 && p.isBlackholed(now)
	switch {
	case !isWorse:
		path.worseSince = 0
	case path.worseSince == 0:
		path.worseSince = now
	}
	path.bad = isWorse && (now.Sub(path.worseSince) >= m.limits.SlowTimeout || p.isBlackholed(now))
}

// HasBadPath reports whether the peer must be told that its network is bad.
func (p *Peer) HasBadPath() bool { return p.path.bad }
