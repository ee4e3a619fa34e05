package replica

// probePaths periodically sends every peer a path probe, which tests whether large messages arrive; see health/path.go.
// An idle node skips most probes and sends only a heartbeat.
func (n *Node) probePaths() {
	if !n.health.ProbesDue(n.now) {
		return
	}

	isUnused := n.isIdle() && n.now.Sub(n.usedAt) >= idleAfter
	skips := isUnused && n.health.CanSkipProbes(n.now)
	for _, other := range n.m.Peers {
		if other.ID == n.cfg.Self {
			continue
		}

		p := n.peer(other.ID)
		if !skips {
			p.probePath()
		} else if p.health.LastHeartbeat() != n.now {
			p.sendHeartbeat()
		}
	}
	n.probeIndirectly()
}

// probePath sends a large message, and a heartbeat behind it on the same connection. The heartbeat arrives only if the
// large message does. Nodes of all releases respond to it.
func (p *peer) probePath() {
	n := p.node
	sent, lane := p.health.NextProbe(n.now)
	if p.health.LastHeartbeat() != n.now {
		p.sendHeartbeat()
	}
	hb := p.newHeartbeat()
	hb.Sent = sent
	// No partition has term 0, so the receiver ignores this Report.
	n.out.sendNow(p.id, lane, &Report{Keys: [][]byte{make([]byte, n.cfg.ProbeBytes)}})
	n.out.sendNow(p.id, lane, hb)
}
