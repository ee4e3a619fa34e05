package health

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// Fitness says how fit a node is to lead partitions. A lower one is better.
type Fitness uint8

const (
	Fit        Fitness = iota
	StepsAside         // some node reaches it badly
	Slow               // it delays all others
)

// Fitness returns how fit the peer is to lead. This node's own complaint counts before the peer has heard of it, which
// for one that flaps or keeps crashing may be after its next return.
func (p *Peer) Fitness() Fitness {
	switch {
	case p.IsSlow():
		return Slow
	case p.stepsAside || p.isAccused():
		return StepsAside
	}
	return Fit
}

// isAccused reports whether this node complains of the peer, and can trust its own measurements.
func (p *Peer) isAccused() bool { return p.HasBadPath() && !p.monitor.IsSlow() }

// IsBypassed reports whether in-sync sets should do without the peer where they can.
func (p *Peer) IsBypassed() bool { return p.IsSlow() && p.mayBeBypassed }

// StaysOut reports whether in-sync sets that do without the peer should go on so.
func (p *Peer) StaysOut() bool { return (p.IsSlow() || p.isAccused()) && p.mayBeBypassed }

// chooseBypassed limits the bypass to one node or zone, because each spends a replica. Of several slow nodes it takes
// the worst, and of equals the one with the lowest ID. It goes by what each says of itself, so that all primaries choose
// the same.
func (m *Monitor) chooseBypassed(agreed *partition.Map, now Instant) {
	var chosen partition.NodeID
	var worst LatencyBucket
	consider := func(id partition.NodeID, disk LatencyBucket) {
		harm := harmOf(disk)
		if harm > worst || (harm == worst && id < chosen) {
			chosen, worst = id, harm
		}
	}

	if m.IsSlow() {
		consider(m.self, m.DiskLatency())
	}
	for _, p := range m.peers {
		if p.IsSlow() && p.isReporting(now) {
			consider(p.id, p.report.Disk)
		}
	}

	for _, p := range m.peers {
		p.mayBeBypassed = chosen == 0 || sameDomain(agreed, p.id, chosen)
	}
}

// assumedHarm stands for the delay of a node that is slow for another reason than its disk, which it cannot measure.
const assumedHarm = 200 * time.Millisecond

// harmOf returns by how much a slow node with that disk delays writes.
func harmOf(disk LatencyBucket) LatencyBucket {
	if disk.typical() > diskFloor {
		return disk
	}
	return bucketOf(assumedHarm)
}

// sameDomain reports whether a and b are one node, or lie in one of several zones.
func sameDomain(m *partition.Map, a, b partition.NodeID) bool {
	first, _ := m.Peer(a)
	second, _ := m.Peer(b)
	if first.Zone == "" || first.Zone != second.Zone {
		return a == b
	}
	return a == b || slices.ContainsFunc(m.Peers, func(p partition.Peer) bool { return p.Zone != first.Zone })
}
