package health

import (
	"slices"
	"time"

	"pipelinedht/partition"
)

// Sick nodes (gray failure)
//
// A write waits for all in-sync replicas, and every node leads its share of the keys. So one node that stalls, limps
// or flaps slows all clients down. delay.go has the rule that finds it. A node applies that rule to its own store, and
// to the round trips to each peer. If a peer is an outlier, the heartbeats to it carry a complaint.
//
// Each node draws its own verdict, and announces it:
//
//	evidence                              verdict    consequence
//	its store is an outlier,              slow       it leads nothing, and the primaries bypass it: they drop it from
//	or two peers complain                            their in-sync sets, as far as enough replicas remain
//	a bad link (link.go)                  BadLink    it steps aside: it leads nothing, but stays in sync
//	one peer complains                    Accused    the same, but the cluster counts as healthy
//
// Complaints do not count against a node that is saturated (cpu.go), because its load would follow its partitions.
//
// A bypassed node still gets every entry, so it can be taken back at any time. The verdict ends when its strikes are
// 30 s old. After a prompt relapse it lasts a minute longer, then two, then four. Example:
//
//	  0 s  node 3 begins to freeze for 0.8 s in every 3
//	  8 s  nodes 1 and 2 have counted three strikes, and complain; node 3 hands over, and they write without it
//	 90 s  it freezes for the last time
//	118 s  the complaints end; node 3 is in sync again, and leads what it led before

// verdict is what a node has concluded about itself.
type verdict struct {
	reason    Reason  // OK, or one of the state Degraded
	slowSince Instant // when the node last became slow
	until     Instant // the end of the cooldown
	episodes  uint8   // how often in a row the node was slow or had a bad link, up to maxEpisodes
}

// maxEpisodes limits how often the cooldown is doubled.
const maxEpisodes = 4

// IsSlow reports whether this node is sick, and should be bypassed.
func (m *Monitor) IsSlow() bool { return m.Fitness() == Slow }

// Fitness returns how fit this node is to lead.
func (m *Monitor) Fitness() Fitness { return m.verdict.reason.fitness() }

// SlowFor returns for how long this node has been slow; zero if it is not.
func (m *Monitor) SlowFor(now Instant) time.Duration {
	if !m.IsSlow() {
		return 0
	}
	return now.Sub(m.verdict.slowSince)
}

// SlowEpisodes returns how often in a row this node was slow, up to maxEpisodes.
func (m *Monitor) SlowEpisodes() int { return int(m.verdict.episodes) }

// Evaluate updates the complaints about the peers, and the verdict on this node. Call it at every tick. It reports
// whether Fitness has changed.
func (m *Monitor) Evaluate(agreed *partition.Map, now Instant) (changed bool) {
	m.measure(now)
	if slices.ContainsFunc(agreed.Table, func(row partition.Row) bool { return row.Primary == m.self }) {
		m.ledAt = now
	}

	m.responding = m.countPeers(func(p *Peer) bool { return p.isResponding(now) })
	m.judgeDisk(now)
	for _, p := range m.peers {
		p.judgePath(now)
	}

	before := m.Fitness()
	m.updateVerdict(agreed, now)
	m.chooseBypassed(agreed, now)
	return m.Fitness() != before
}

// measure records how late this tick is, and ends the round when its time is up.
func (m *Monitor) measure(now Instant) {
	m.lateTicks.add(now.Sub(m.evaluatedAt) - TickInterval)
	m.evaluatedAt = now
	if now.Sub(m.roundAt) < m.thresholds.ProbeInterval {
		return
	}

	m.cpu.endRound(now.Sub(m.roundAt))
	m.roundAt = now
	m.ownPauses.endRound(m.lateTicks.residual(m.thresholds.ProbeInterval))
	m.lateTicks = waits{}
	quickestTrip := m.endPeersRound()
	m.endDiskRound(quickestTrip, now)
}

// diagnose returns the verdict that the present evidence calls for.
func (m *Monitor) diagnose(agreed *partition.Map, now Instant) Reason {
	// Older releases do not know of stepping aside. Among them one complaint is a verdict, as it is for them.
	knowsLinks := agreed.Level >= partition.LinkLevel
	complaints := m.countPeers(func(p *Peer) bool {
		isCredible := !p.IsSlow() || !knowsLinks
		return p.isReporting(now) && p.report.BadPath && isCredible
	})
	needed := 2
	if !knowsLinks || m.IsSlow() { // a peer that restarts forgets its complaint, which must not end the verdict
		needed = 1
	}

	if knowsLinks && m.isSaturated() {
		complaints = 0
	}

	switch {
	case m.hasSlowDisk(now) || complaints >= needed || m.reachesNone(now):
		return m.cause(now)
	case knowsLinks && len(m.BadLinks(now)) > 0:
		return BadLink
	case complaints > 0:
		return Accused
	}
	return OK
}

// cause returns what probably makes this node slow. It only chooses the word that operators see.
func (m *Monitor) cause(now Instant) Reason {
	switch {
	case m.ownPauses.usual() > max(diskFloor, m.disk.delays.usual())/delayFactor: // pauses slow the store too
		return Pauses
	case m.disk.delays.usual() > diskFloor:
		return SlowDisk
	case m.IsSlow(): // the node's own evidence may be gone before the complaints are
		return m.verdict.reason
	case now.Sub(m.startedAt) < m.thresholds.SlowTimeout: // the complaints are older than this process
		return Pauses
	}
	return SlowNetwork
}

// updateVerdict adopts a diagnosis that is as grave as the verdict. A milder one has to wait for the cooldown.
func (m *Monitor) updateVerdict(agreed *partition.Map, now Instant) {
	v := &m.verdict
	found := m.diagnose(agreed, now)

	// A node that hears no other one does not know whether its network is good. Only a large message shows that.
	isIsolated := now.Sub(m.arrivedAt) > 2*m.thresholds.ProbeInterval && len(agreed.Peers) > 1
	// Only one node is bypassed, and that must not be one that is well again.
	isCoolingDown := now < v.until && !slices.ContainsFunc(m.peers, func(p *Peer) bool {
		return p.IsSlow() && p.isReporting(now) && !sameDomain(agreed, p.id, m.self)
	})

	switch {
	case found.isConfirmed() && found.fitness() >= m.Fitness():
		v.extend(found, m.thresholds.SlowCooldown, now)
	case v.reason == SlowNetwork && isIsolated:
	case v.reason.isConfirmed() && isCoolingDown:
	default:
		v.reason = found
	}
}

// extend begins or continues an episode. The first needs no cooldown, because strikes are remembered for a while.
func (v *verdict) extend(reason Reason, cooldown time.Duration, now Instant) {
	if !v.reason.isConfirmed() {
		if now.Sub(v.until) > cooldown { // it is no relapse
			v.episodes = 0
		}
		v.episodes = min(v.episodes+1, maxEpisodes)
	}

	if v.reason.fitness() != Slow {
		v.slowSince = now
	}
	v.reason = reason
	v.until = now
	if v.episodes > 1 {
		v.until = now.Add(cooldown << (v.episodes - 2))
	}
}

// DegradedNodes returns the nodes that are sick or step aside, this one included; nil if there are none.
func (m *Monitor) DegradedNodes(agreed *partition.Map, now Instant) (degraded map[partition.NodeID]Reason) {
	add := func(id partition.NodeID, reason Reason) {
		if degraded == nil {
			degraded = make(map[partition.NodeID]Reason)
		}
		degraded[id] = reason
	}

	switch {
	case m.IsStuckAlone(now):
		add(m.self, DiskStuck)
	case m.verdict.reason != OK:
		add(m.self, m.verdict.reason)
	}

	for _, p := range m.peers {
		switch {
		case !agreed.HasPeer(p.id):
		case p.hasBadLink(now):
			add(p.id, BadLink)
		case !p.isReporting(now):
		case p.isStuckAlone(now), p.stuck && degraded[m.self] == DiskStuck:
			add(p.id, DiskStuck)
		case p.IsSlow():
			add(p.id, p.SlowReason())
		case p.Fitness() == StepsAside:
			add(p.id, Accused) // only the peer knows more
		case p.downSince != 0 && now.Sub(p.downSince) > m.thresholds.SlowTimeout: // although its heartbeats arrive
			add(p.id, SlowNetwork)
		}
	}
	return degraded
}
