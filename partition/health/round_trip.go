package health

import (
	"slices"
	"time"
)

// roundTrips is how long a peer keeps this node waiting, apart from its store. Heartbeats sample that at a steady rate,
// whether clients write or not, and whether the peer is in sync or bypassed. It outlives the peer's restarts.
type roundTrips struct {
	round    waits
	delays   delays  // which other peers are compared with
	excess   delays  // by which it is judged: without what all peers had in common, which this node may have caused
	outageAt Instant // when the last outage was recorded
	isSilent bool    // it has not responded to a heartbeat since its last silence was recorded
}

// maxDistance is the longest round trip that distance alone explains: to the other side of the Earth.
const maxDistance = 350 * time.Millisecond

// measureRoundTrip records the response to the heartbeat that was sent at sent. The shortest round trip since the
// peer's start is its distance, which does not count. So a far zone is not sick, and a link that has become slow is.
func (p *Peer) measureRoundTrip(sent, now Instant) {
	m := p.monitor
	if sent < max(p.path.wokeAt, m.pauses.Resumed()) {
		return
	}

	took := max(now.Sub(sent), 1)
	if p.path.distance == 0 || took < p.path.distance {
		p.path.distance = min(took, maxDistance)
	}

	isStarting := now.Sub(p.startedAt) < m.thresholds.ProbeInterval // all its replicas catch up at once
	if !isStarting {
		p.trips.round.add(took - p.path.distance*5/4) // a long path also varies more
	}
}

// OnDropped records that the peer has lost a role because it seemed to have failed. One failure costs it hundreds of
// roles within a few seconds, and counts once.
func (p *Peer) OnDropped(now Instant) {
	round := p.monitor.thresholds.ProbeInterval
	isRecorded := p.trips.outageAt != 0 && now.Sub(p.trips.outageAt) < 2*round
	wasSilent := p.trips.isSilent || now.Sub(p.path.wokeAt) < round // the map may show a failure only when it is over
	if !isRecorded && !wasSilent {
		p.recordOutage(now)
	}
}

// recordOutage counts an unannounced outage as one strike, however long it lasts: requests wait for the peer only
// until it has lost its roles. So one crash is no sickness, and a link that flaps is.
func (p *Peer) recordOutage(now Instant) {
	wasUp := p.startedAt != 0 && p.heardAt > p.trips.outageAt
	if wasUp && p.stoppingSince == 0 {
		p.trips.outageAt = now
		p.trips.delays.record(p.monitor.thresholds.SuspectTimeout)
		p.trips.excess.record(p.monitor.thresholds.SuspectTimeout)
	}
}

// endPeersRound records how long each peer has kept this node waiting in this round. It returns the least of those
// delays; zero if no peer has responded.
func (m *Monitor) endPeersRound() (quickest time.Duration) {
	var means []time.Duration
	for _, p := range m.peers {
		if p.trips.round.count > 0 {
			means = append(means, p.trips.round.meanRoundTrip())
		}
	}
	if len(means) > 0 {
		quickest = slices.Min(means)
	}
	var common time.Duration
	if len(means) > 1 {
		common = quickest
	}

	for _, p := range m.peers {
		mean := p.trips.round.meanRoundTrip()
		p.trips.delays.endRound(mean)
		p.trips.excess.endRound(max(mean-common, min(mean, 1))) // zero would stand for a round without responses
		p.trips.round = waits{}
	}
	return quickest
}

// noticeSilence records an outage when the peer stops responding, unless it is this node that is cut off.
func (p *Peer) noticeSilence(now Instant) {
	m := p.monitor
	since := p.path.ungrantedSince
	isOverdue := since != 0 && m.awakeSince(max(since, p.heardAt), now) > m.thresholds.SuspectTimeout
	if p.trips.isSilent || !(p.refused || isOverdue) {
		return
	}

	p.trips.isSilent = true
	if p.refused || m.countPeers(func(other *Peer) bool { return other != p && other.heardAt >= since }) > 0 {
		p.recordOutage(now)
	}
}

// judgeRoundTrips compares the peer with the others, and reports whether it is an outlier.
func (p *Peer) judgeRoundTrips() bool {
	m := p.monitor
	p.trips.excess.judge(roundTripFloor, func() (others []time.Duration) {
		for _, other := range m.peers {
			usual := other.trips.delays.usual()
			if other != p && usual != 0 {
				others = append(others, max(usual, m.ownPauses.usual())) // a pause may hit one response only
			}
		}
		return others
	})
	return p.trips.excess.isOutlier
}
