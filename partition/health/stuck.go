package health

import "time"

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
	if stall > m.thresholds.SlowTimeout+m.thresholds.ProbeInterval && m.OtherDisksWork(now) {
		return true
	}

	return m.holdsForMost(
		func(p *Peer) bool { return p.isResponding(now) && !p.IsSlow() },
		func(p *Peer) bool { return !p.stuck && m.diskWorks(p.stuckAt, p.report.Disk, now) })
}

// OtherDisksWork reports whether most peers' disks have worked for SlowTimeout, however slowly. That time is a grace for
// the last machine to which shared storage returns.
func (m *Monitor) OtherDisksWork(now Instant) bool {
	return m.holdsForMost(
		func(p *Peer) bool { return p.isReporting(now) && !p.IsSuspect(now) },
		func(p *Peer) bool {
			return !p.stuck && (p.stuckAt == 0 || now.Sub(p.stuckAt) > m.thresholds.SlowTimeout)
		})
}

// holdsForMost reports whether something holds for more than half of the peers that count.
func (m *Monitor) holdsForMost(counts, holds func(*Peer) bool) bool {
	return 2*m.countPeers(func(p *Peer) bool { return counts(p) && holds(p) }) > m.countPeers(counts)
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
