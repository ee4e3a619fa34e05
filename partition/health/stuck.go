package health

import (
	"slices"
	"time"
)

// A stuck disk
//
// A node whose disk hangs still sends heartbeats and grants leases, so nothing times out. It has to say so itself. Then
// it loses its roles as fast as if it had crashed:
//
//	1.0 s  its lease grants report the disk, and the primaries drop it
//	1.5 s  it steps down as primary, and as Raft leader; the followers take over at once
//	 10 s  package host ends the process
//
// That helps only if the other disks work. When shared storage stalls, all nodes keep their roles, serve reads, and wait.

// OnHungSync records how long the oldest fsync has been running. It includes those that no request waits for, of Raft
// and of probes, so that the peers know that an idle node is no better off than they are.
func (m *Monitor) OnHungSync(running time.Duration) { m.disk.hungSync = running }

// IsDiskStuck reports whether the disk has kept anything waiting for SuspectTimeout.
func (m *Monitor) IsDiskStuck(now Instant) bool {
	return m.longestStall(now) > m.thresholds.SuspectTimeout
}

// IsStuckAlone reports whether this node must step down, because requests are stuck at its disk while most others work.
// It waits longer than IsDiskStuck, so that the peers can report a stall that began at the same time.
func (m *Monitor) IsStuckAlone(now Instant) bool {
	stall := m.diskStall(now)
	if stall <= m.thresholds.SuspectTimeout*3/2 {
		return false
	}

	// After this long, even disks that are slow, or have stalled before, are clearly better.
	isLasting := stall > m.thresholds.SlowTimeout+m.thresholds.ProbeInterval
	if isLasting && m.holdsForMost(now, func(p *Peer) bool { return p.hasWorkingDisk(now) }) {
		return true
	}

	balance := 0
	for _, p := range m.peers {
		switch {
		case !p.isResponding(now) || p.IsSlow():
		case !p.stuck && m.diskWorks(p.stuckAt, p.report.Disk, now):
			balance++
		default:
			balance--
		}
	}
	return balance > 0
}

// OtherDisksWork reports whether this node's exit could help: most peers have working disks, and have responded for
// SlowTimeout. One that does not respond is dead, or has not yet managed to take over from this node.
func (m *Monitor) OtherDisksWork(now Instant) bool {
	return m.holdsForMost(now, func(p *Peer) bool {
		return p.hasWorkingDisk(now) && !p.isQuiet(now) && now.Sub(p.path.wokeAt) > m.thresholds.SlowTimeout
	})
}

// holdsForMost counts the expected peers, and any other that reports. While disks hang, the map cannot record that a
// replaced peer is back.
func (m *Monitor) holdsForMost(now Instant, holds func(*Peer) bool) bool {
	returned := m.countPeers(func(p *Peer) bool { return p.isReporting(now) && !slices.Contains(m.expectedPeers, p.id) })
	return 2*m.countPeers(holds) > len(m.expectedPeers)+returned
}

// hasWorkingDisk reports whether the peer's disk has worked for SlowTimeout, however slowly. That time is a grace for the
// last machine to which shared storage returns.
func (p *Peer) hasWorkingDisk(now Instant) bool {
	thresholds := &p.monitor.thresholds
	wasStuck := p.stuck || (p.stuckAt != 0 && now.Sub(p.stuckAt) <= thresholds.SlowTimeout)
	seemsStuck := p.isQuiet(now) && p.report.Disk.typical() > thresholds.SuspectTimeout // only responses would say so
	return p.isReporting(now) && !wasStuck && !seemsStuck
}

// IsNearlyStuck reports whether this is the only slow node, and its disk so slow that it applies each map seconds late.
// An entry of Raft's log takes two fsyncs.
func (m *Monitor) IsNearlyStuck(now Instant) bool {
	if !m.hasSlowDisk(now) || m.disk.delays.usual() <= m.thresholds.SuspectTimeout/4 {
		return false
	}
	return m.countPeers(func(p *Peer) bool { return p.IsSlow() && p.isReporting(now) }) == 0
}

// IsDiskStuck reports whether the peer says that its disk is stuck.
func (p *Peer) IsDiskStuck() bool { return p.stuck }

// isStuckAlone reports whether the peer's disk is stuck, while this node's works.
func (p *Peer) isStuckAlone(now Instant) bool {
	m := p.monitor
	return p.stuck && m.diskWorks(m.disk.stalledAt, m.DiskLatency(), now)
}

// diskWorks reports whether a disk is clearly better than a stuck one: it has not just stalled, nor does it usually.
func (m *Monitor) diskWorks(stalledAt Instant, usual LatencyBucket, now Instant) bool {
	hasJustStalled := stalledAt != 0 && now.Sub(stalledAt) <= m.thresholds.SuspectTimeout
	return !hasJustStalled && usual.typical() < m.thresholds.SuspectTimeout/2
}
