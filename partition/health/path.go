package health

import (
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/spread"
)

// path is the health of the network path to a peer. An MTU black hole lets every heartbeat through and loses all data.
// So every two seconds the peer gets a large probe. After 5 s without a response the peer is suspect, whatever its
// heartbeats say. That way a replica that gets no data holds up no write.
//
// Both ends of a bad path see the same. Only a comparison shows which node is to blame:
//
//	probes reach                   to blame
//	other peers, but not this one  the peer, which learns it from Report.BadPath
//	no peer                        this node, which drops no replica and reports itself as slow
//
// With three zones or more, "other peers" are those in other zones, because the link to a whole zone may be bad.
//
// If only the path between two nodes is bad, each blames the other: see link.go.
type path struct {
	distance       time.Duration // see measureRoundTrip; zero before the first response
	lostSince      Instant       // since when only small messages get a response; zero if the last probe got one
	wokeAt         Instant       // when the peer last responded again after it had been quiet
	ungrantedSince Instant       // the first heartbeat since the last response; zero if there was none
	probes         [4]Instant    // when the last probes were sent, the newest first
	ignoredSince   Instant       // since when the peer's heartbeats arrive, but no responses; zero if one has
	retriedFor     Instant       // the value of lostSince for which a probe took the Small lane
}

// ProbesDue reports whether it is time to probe all peers, and if so begins the next interval.
func (m *Monitor) ProbesDue(now Instant) bool {
	if now.Sub(m.probedAt) < m.thresholds.ProbeInterval {
		return false
	}
	m.probedAt = now
	return true
}

// roundsPerIdleProbe is how many intervals may pass between the probes of a node without clients. At the full rate they
// would be most of an idle cluster's traffic, which clouds bill between zones.
const roundsPerIdleProbe = 5

// CanSkipProbes reports whether a node without clients may leave out the probes that are due: recent ones have reached
// all peers, and nothing suggests a bad path. It holds for all peers or none, because they are compared.
func (m *Monitor) CanSkipProbes(now Instant) bool {
	return m.verdict.reason == OK && !slices.ContainsFunc(m.peers, func(p *Peer) bool {
		isDue := now.Sub(p.path.probes[0]) >= roundsPerIdleProbe*m.thresholds.ProbeInterval
		return p.isReporting(now) && (isDue || p.path.lostSince != 0 || p.Fitness() != Fit)
	})
}

// NextProbe records a probe: a large message, and a heartbeat behind it on the same connection. It returns the send
// time to put into that heartbeat, and the lane for both.
func (p *Peer) NextProbe(now Instant) (sent Instant, lane partition.Lane) {
	path := &p.path
	if p.isQuiet(now) || path.lostSince == 0 {
		path.lostSince = now
	}

	sent = now - 1 // so that its response differs from the one to an ordinary heartbeat
	copy(path.probes[1:], path.probes[:])
	path.probes[0] = sent

	if now.Sub(path.lostSince) > p.monitor.thresholds.AckTimeout/2 && path.retriedFor != path.lostSince {
		// The probe may just be queued behind a large value. The Small lane shows that. It gets only one such probe,
		// because small operations must go on if the path is bad.
		path.retriedFor = path.lostSince
		return sent, partition.Small
	}
	return sent, partition.Bulk
}

// isQuiet reports whether the peer does not respond to heartbeats either. Then a lost probe proves nothing. A peer
// that waits for the outcome of a takeover sends messages, but no grants.
func (p *Peer) isQuiet(now Instant) bool {
	overdue := func(since Instant) bool { return since != 0 && now.Sub(since) > p.monitor.thresholds.SuspectTimeout }
	return p.refused || overdue(p.noResponseSince) || overdue(p.path.ungrantedSince)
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

// measurePath records the response to the heartbeat or probe that was sent at sent.
func (p *Peer) measurePath(sent, now Instant) {
	p.endQuiet(now)
	path := &p.path
	path.ungrantedSince = 0
	path.ignoredSince = 0
	switch slices.Index(path.probes[:], sent) {
	case -1:
		p.measureRoundTrip(sent, now)
	case 0:
		p.OnLargeAck(now)
		path.lostSince = 0
	default: // a later probe is in flight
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

// isResponding reports whether the peer currently responds, so that others can be compared with it.
func (p *Peer) isResponding(now Instant) bool {
	return now.Sub(p.grantedAt) <= 3*p.monitor.thresholds.ProbeInterval && !p.IsSuspect(now)
}

// losesProbes reports whether the peer has responded to no large message for AckTimeout.
func (p *Peer) losesProbes(now Instant) bool {
	return p.path.lostSince != 0 && p.monitor.awakeSince(p.path.lostSince, now) > p.monitor.thresholds.AckTimeout
}

// isBlackholed reports whether large messages do not reach the peer, and the peer is to blame.
func (p *Peer) isBlackholed(now Instant) bool { return p.isToBlame(p.path.lostSince, now) }

// isToBlame reports whether the peer is to blame if what was sent at since has had no response for AckTimeout. If no
// other peer has received a large message since then either, it may be this node. A zero since means nothing was sent.
func (p *Peer) isToBlame(since, now Instant) bool {
	m := p.monitor
	return since != 0 && m.awakeSince(since, now) > m.thresholds.AckTimeout && (m.arrivedAt > since || m.responding == 1)
}

// ignoresHeartbeats reports whether the peer has long been heard, and has responded to nothing. Each node sends on
// connections of its own, so a firewall can do that. The time is longer than any gap that isReporting allows.
func (p *Peer) ignoresHeartbeats(now Instant) bool {
	m := p.monitor
	since := max(p.path.ignoredSince, m.ledAt) // a peer that is taking over from this node does not respond either
	return p.path.ignoredSince != 0 && p.isReporting(now) && p.report.at.Sub(since) > 4*m.thresholds.ProbeInterval
}

// reachesNone reports whether this node's probes reach none of several peers that it hears.
func (m *Monitor) reachesNone(now Instant) bool {
	isRemote := func(p *Peer) bool { return (p.isResponding(now) || p.ignoresHeartbeats(now)) && !p.isLocal() }
	unreached := m.countPeers(func(p *Peer) bool { return isRemote(p) && (p.losesProbes(now) || p.ignoresHeartbeats(now)) })
	return unreached > 1 && unreached == m.countPeers(isRemote)
}

// judgePath updates HasBadPath.
func (p *Peer) judgePath(now Instant) {
	p.noticeSilence(now)
	isOutlier := p.judgeRoundTrips()
	p.hasBadPath = isOutlier || (p.isResponding(now) && p.isBlackholed(now))
}

// HasBadPath reports whether this node complains of the peer: its responses are late, or large messages do not reach
// it. Heartbeats pass that on to the peer.
func (p *Peer) HasBadPath() bool { return p.hasBadPath }
