package health

import (
	"slices"

	"pipelinedht/partition"
)

// Bad links
//
// If only the link between two nodes is bad, neither is sick, and a bypass would spend a replica for nothing. But a
// request at one of them cannot reach a primary on the other. So both step aside: they hand their partitions and the
// Raft leadership to nodes that all can reach, and stay in sync as followers.
//
// The ends of a slow or flapping link complain of each other, and nobody else does. Across a broken link no complaint
// arrives, and the other end looks dead. So a node asks the others about a peer that it has not heard for 4 s, as in
// SWIM's indirect probe (Das et al., 2002). If one of them vouches for the peer, the link is to blame.

// IsUnheard reports whether the peer has sent nothing for so long that the others should be asked about it.
func (p *Peer) IsUnheard(now Instant) bool {
	m := p.monitor
	return m.awakeSince(p.heardAt, now) > m.thresholds.ProbeInterval+2*m.thresholds.SuspectTimeout
}

// CanVouchFor reports whether this node has been hearing the peer steadily. One that has just come back may not have
// reached all others yet.
func (p *Peer) CanVouchFor(now Instant) bool {
	thresholds := &p.monitor.thresholds
	isHeard := !p.isQuiet(now) && now.Sub(p.report.at) <= thresholds.ProbeInterval+thresholds.SuspectTimeout/2
	return p.report.at != 0 && isHeard && now.Sub(p.path.wokeAt) > thresholds.SlowTimeout
}

// OnVouched records that another node hears the peer.
func (p *Peer) OnVouched(now Instant) {
	if p.IsUnheard(now) {
		p.vouchedAt = now
	}
}

// hasBadLink reports whether the link to the peer is bad, rather than the peer.
func (p *Peer) hasBadLink(now Instant) bool {
	isBroken := p.vouchedAt > p.heardAt && p.monitor.isRecent(p.vouchedAt, now)
	if isBroken {
		return true
	}
	if !p.HasBadPath() || !p.isReporting(now) || p.IsSlow() {
		return false
	}

	// Large messages may get lost in one direction only. Then the peer has no complaint of its own.
	return p.report.BadPath || (p.stepsAside && p.isBlackholed(now))
}

// BadLinks returns the peers to which this node has a bad link, in ascending order.
func (m *Monitor) BadLinks(now Instant) (peers []partition.NodeID) {
	for _, p := range m.peers {
		if p.hasBadLink(now) {
			peers = append(peers, p.id)
		}
	}
	slices.Sort(peers)
	return peers
}
