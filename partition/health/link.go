package health

import (
	"slices"

	"pipelinedht/partition"
)

// Bad links
//
// If only the link between two nodes is bad, neither node is slow, and bypassing one would reduce redundancy for
// nothing. But requests received by one node cannot reach primaries on the other. So both nodes "step aside": they hand
// their primaries and the Raft leadership to nodes that everyone can reach, and stay in sync as followers.
//
// On a slow or flapping link, the two ends report a bad path to each other, and no other node does. On a broken link no
// report arrives, and the other end looks dead. A node that has received nothing from a peer for 4 s therefore asks the
// other nodes, as in SWIM's indirect probe (Das et al., 2002). If one of them can reach the peer, the link is at fault.

// IsUnheard reports whether the peer has sent nothing for so long that this node should ask other nodes whether they
// can reach it.
func (p *Peer) IsUnheard(now Instant) bool {
	m := p.monitor
	return m.awakeSince(p.lastMessageAt, now) > m.thresholds.ProbeInterval+2*m.thresholds.SuspectTimeout
}

// CanVouchFor reports whether this node can confirm to others that the peer is alive. That requires steady contact,
// because a peer that has just returned may not have reached every node yet.
func (p *Peer) CanVouchFor(now Instant) bool {
	thresholds := &p.monitor.thresholds
	isInContact := !p.missesHeartbeats(now) && now.Sub(p.report.at) <= thresholds.ProbeInterval+thresholds.SuspectTimeout/2
	return p.report.at != 0 && isInContact && now.Sub(p.path.resumedAt) > thresholds.SlowTimeout
}

// OnVouched records another node's confirmation that the peer is alive.
func (p *Peer) OnVouched(now Instant) {
	if p.IsUnheard(now) {
		p.confirmedAliveAt = now
	}
}

// hasBadLink reports whether the link to the peer is bad, rather than the peer.
func (p *Peer) hasBadLink(now Instant) bool {
	isBroken := p.confirmedAliveAt > p.lastMessageAt && p.monitor.isRecent(p.confirmedAliveAt, now)
	if isBroken {
		return true
	}
	if !p.HasBadPath() || !p.isReporting(now) || p.IsSlow() {
		return false
	}

	// If large messages are lost in only one direction, the peer does not report a bad path itself.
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
