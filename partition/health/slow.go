package health

import (
	"time"

	"pipelinedht/partition"
)

// Slow nodes (gray failure)
//
// A write waits for all in-sync replicas. So one node with a slow disk or network makes all writes slow, or stops
// them. Its heartbeats do not show that, because they are small, and no disk has to store them. So each node
// measures what writes need:
//
//   - Its own disk (disk.go): how long the store takes for a batch. It reports that to the others.
//   - The path to each peer (path.go). If the path is bad, it reports that to the peer.
//
// A node is slow only in comparison: if most of the others take a tenth of the time, for 5 s. If all are slow, the
// cause is the load, and no node is to blame.
//
// Each node decides for itself whether it is slow, and announces it. Then it hands over the partitions that it leads,
// and the other primaries drop it from their in-sync sets, as far as enough replicas remain. It still gets every
// entry, so it can come back at any time. It does so after a cooldown, when its disk has been fast for a minute. If it
// soon becomes slow again, the cooldown is two minutes, then four. Otherwise it would flap. Example:
//
//	  0 s  the disk of node 3 begins to take 700 ms for a batch, the other disks take 2 ms
//	  2 s  three of its last five batches were slow
//	  7 s  node 3 says that it is slow; the others take its partitions over, and write without it
//	 90 s  its disk is fast again
//	150 s  node 3 says that it is not slow any more; it is in sync again, and leads what it led before

// slowness is a node's verdict on itself.
type slowness struct {
	reason   Reason  // OK, SlowDisk or SlowNetwork
	until    Instant // the end of the cooldown
	episodes uint8   // how often in a row the node was slow, up to maxEpisodes

	evaluatedAt Instant
	pauses      PauseDetector // between two calls of Evaluate
}

// maxEpisodes limits how often the cooldown is doubled.
const maxEpisodes = 3

// IsSlow reports whether this node is slow.
func (m *Monitor) IsSlow() bool { return m.slow.reason != OK }

// SlowEpisodes returns how often in a row this node was slow, up to maxEpisodes.
func (m *Monitor) SlowEpisodes() int { return int(m.slow.episodes) }

// Evaluate decides which paths are bad, and whether this node is slow. Call it at every tick. It reports whether
// IsSlow has changed.
func (m *Monitor) Evaluate(agreed *partition.Map, now Instant) (changed bool) {
	paused := m.slow.pauses.Observe(m.slow.evaluatedAt, now)
	m.slow.evaluatedAt = now
	if paused { // the measurements say nothing
		m.disk.worseSince = 0
		for _, p := range m.peers {
			p.path.worseSince = 0
		}
		return false
	}
	disks, badNetwork := m.comparePeers(now)
	wasSlow := m.IsSlow()
	switch {
	case m.evaluateDisk(&disks, now):
		m.slow.extend(SlowDisk, m.thresholds.SlowCooldown, now)
	case badNetwork:
		m.slow.extend(SlowNetwork, m.thresholds.SlowCooldown, now)
	case m.slow.reason == SlowNetwork && now.Sub(m.arrivedAt) > 2*m.thresholds.ProbeInterval && len(agreed.Peers) > 1:
		// A node that hears no other one does not know whether its network is good. Only a large message shows that.
	case now >= m.slow.until:
		m.slow.reason = OK
	}
	return m.IsSlow() != wasSlow
}

// comparePeers evaluates the path to each peer. It returns the disk latencies of the peers that respond, and whether
// this node's own network is bad: a peer complains of it, or its probes reach nobody.
func (m *Monitor) comparePeers(now Instant) (disks histogram, badNetwork bool) {
	var paths histogram
	complaint, remote, unreached := false, 0, 0
	m.responding = 0
	for _, p := range m.peers {
		if !p.isResponding(now) {
			continue
		}
		m.responding++
		if !p.isLocal() {
			remote++
			if p.losesProbes(now) {
				unreached++
			}
		}
		disks[p.speed.disk]++
		paths[p.pathLatency(now)]++
		complains := p.speed.complains && now.Sub(p.speed.at) <= 2*m.thresholds.ProbeInterval
		complaint = complaint || complains
	}
	for _, p := range m.peers {
		p.evaluatePath(paths, now)
	}
	reachesNone := unreached > 1 && unreached == remote
	return disks, complaint || reachesNone
}

// evaluateDisk reports whether this node's disk is slow compared with the others.
func (m *Monitor) evaluateDisk(others *histogram, now Instant) bool {
	d, latency := &m.disk, m.DiskLatency()
	switch {
	case latency < minSlowDisk || !others.mostAreTenfoldFaster(latency):
		d.worseSince = 0
	case d.worseSince == 0:
		d.worseSince = now
	}
	return d.worseSince != 0 && (m.IsSlow() || d.lastSlowAt.Sub(d.worseSince) >= m.thresholds.SlowTimeout)
}

// extend makes the node slow until a cooldown from now. The first episode of a bad network needs no cooldown, because
// a large message that arrives proves that it is over.
func (s *slowness) extend(reason Reason, cooldown time.Duration, now Instant) {
	if s.reason == OK {
		if now.Sub(s.until) > cooldown<<maxEpisodes { // it was fast for long
			s.episodes = 0
		}
		s.episodes = min(s.episodes+1, maxEpisodes)
	}
	s.reason = reason
	until := now
	switch {
	case reason != SlowNetwork:
		until = now.Add(cooldown << (s.episodes - 1))
	case s.episodes > 1:
		until = now.Add(cooldown << (s.episodes - 2))
	}
	s.until = max(s.until, until) // the network's shorter cooldown must not end the disk's
}

// DegradedNodes returns the nodes with a slow disk or network, this one included; nil if there are none.
func (m *Monitor) DegradedNodes(agreed *partition.Map, now Instant) (degraded map[partition.NodeID]Reason) {
	add := func(id partition.NodeID, reason Reason) {
		if degraded == nil {
			degraded = make(map[partition.NodeID]Reason)
		}
		degraded[id] = reason
	}
	if m.IsSlow() {
		add(m.self, m.slow.reason)
	}
	for _, p := range m.peers {
		switch { // a slow node may not know the latest map, and then it sends heartbeats but no grants
		case !agreed.HasPeer(p.id) || now.Sub(p.speed.at) > 3*m.thresholds.ProbeInterval:
		case p.IsSlow():
			add(p.id, p.SlowReason())
		case p.path.bad, p.downSince != 0 && now.Sub(p.downSince) > m.thresholds.SlowTimeout:
			// The path is bad, or the peer is down although its heartbeats arrive.
			add(p.id, SlowNetwork)
		}
	}
	return degraded
}
