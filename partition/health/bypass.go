package health

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// Fitness rates how suitable a node is as a primary. Lower is better.
type Fitness uint8

const (
	Fit        Fitness = iota
	StepsAside         // some peer has a bad path to the node, so it should not lead but stays in sync
	Slow               // the node delays all others, so it should also leave the in-sync sets
)

// Fitness returns how suitable the peer is as a primary. A bad path that this node measures counts immediately, without
// waiting for the peer to report itself unfit. A peer that flaps or keeps crashing may not learn of the bad path until
// it is back.
func (p *Peer) Fitness() Fitness {
	switch {
	case p.IsSlow():
		return Slow
	case p.stepsAside || p.hasBadPathFromHere():
		return StepsAside
	}
	return Fit
}

// hasBadPathFromHere reports whether this node measures a bad path to the peer. A slow node does not trust its own
// measurements.
func (p *Peer) hasBadPathFromHere() bool { return p.HasBadPath() && !p.monitor.IsSlow() }

// IsBypassed reports whether the peer is slow, and should be dropped from each in-sync set that has enough replicas
// without it.
func (p *Peer) IsBypassed() bool { return p.IsSlow() && p.mayBeBypassed }

// StaysOut reports whether the peer, being slow or having a bad path, should not rejoin in-sync sets that have enough
// replicas without it.
func (p *Peer) StaysOut() bool { return (p.IsSlow() || p.hasBadPathFromHere()) && p.mayBeBypassed }

// chooseBypassed selects the one node or zone that may be bypassed, since every bypass reduces redundancy. It picks the
// slowest node, breaking ties by lowest ID. It uses only the nodes' own reports, so that all primaries make the same
// choice.
func (m *Monitor) chooseBypassed(agreed *partition.Map, now Instant) {
	var chosen partition.NodeID
	var worst LatencyBucket
	consider := func(id partition.NodeID, disk LatencyBucket) {
		writeDelay := writeDelayOf(disk)
		if writeDelay > worst || (writeDelay == worst && id < chosen) {
			chosen, worst = id, writeDelay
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

// assumedWriteDelay is the write delay assumed for a node whose slowness is not caused by its disk. Such a node cannot
// measure the delay itself.
const assumedWriteDelay = 200 * time.Millisecond

// writeDelayOf estimates how much a slow node with the given disk latency delays writes.
func writeDelayOf(disk LatencyBucket) LatencyBucket {
	if disk.typical() > diskFloor {
		return disk
	}
	return bucketOf(assumedWriteDelay)
}

// sameDomain reports whether a and b are the same node, or share a zone in a cluster with several zones.
func sameDomain(m *partition.Map, a, b partition.NodeID) bool {
	first, _ := m.Peer(a)
	second, _ := m.Peer(b)
	if first.Zone == "" || first.Zone != second.Zone {
		return a == b
	}
	return a == b || slices.ContainsFunc(m.Peers, func(p partition.Peer) bool { return p.Zone != first.Zone })
}
