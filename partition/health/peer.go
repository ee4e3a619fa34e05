package health

import (
	"time"

	"pipelinedht/partition"
)

// Peer is what a Monitor knows of another node.
type Peer struct {
	monitor *Monitor
	id      partition.NodeID

	refused         bool    // its address has refused a connection since its last message
	startedAt       Instant // when its present incarnation was first heard
	heardAt         Instant // when its last message arrived
	vouchedAt       Instant // when another node last heard it although this one does not: see link.go
	heartbeatAt     Instant // when it was last sent a heartbeat
	noResponseSince Instant // the first heartbeat sent since its last message; zero if there was none
	grantedAt       Instant // when its last valid grant arrived, even one that denies the lease
	downSince       Instant // since when its heartbeats arrive although it is down; zero if it is not down
	path            path
	trips           roundTrips
	hasBadPath      bool // see HasBadPath
	mayBeBypassed   bool // see chooseBypassed

	// What it reports of itself.
	stoppingSince Instant // zero if this incarnation has not said that it will stop
	stepsAside    bool
	stuck         bool
	stuckAt       Instant // when it last said so, or took it back
	report        lastReport
}

type lastReport struct {
	Report
	at Instant
}

// Report is what every heartbeat and lease grant says of its sender.
type Report struct {
	Stopping bool
	Full     bool
	Slow     bool
	BadPath  bool // the sender complains of the receiver
	Disk     LatencyBucket
}

// OnRestart forgets what held only for the peer's previous incarnation.
func (p *Peer) OnRestart(now Instant) {
	p.startedAt = now
	p.path = path{wokeAt: now}
	p.stoppingSince = 0
	p.stepsAside = false
	p.stuck = false
	p.report = lastReport{Report: Report{Full: p.report.Full}} // a restart frees no space
}

// OnRefused records that the peer's address refuses connections, so its process is gone.
func (p *Peer) OnRefused() { p.refused = true }

// OnMessage records that the peer has sent anything at all.
func (p *Peer) OnMessage(now Instant) {
	p.endQuiet(now)
	p.heardAt = now
	p.refused = false
	p.noResponseSince = 0
}

// OnReport records what a heartbeat or lease grant says of the peer.
func (p *Peer) OnReport(r Report, now Instant) {
	if r.Stopping && p.stoppingSince == 0 {
		p.stoppingSince = now
	}
	if p.path.ignoredSince == 0 || !p.isReporting(now) {
		p.path.ignoredSince = now
	}
	p.report = lastReport{r, now}
}

// OnStepsAside records what a heartbeat says of that. Lease grants have no bit left for it.
func (p *Peer) OnStepsAside(stepsAside bool) { p.stepsAside = stepsAside }

// isReporting reports whether the peer's last Report still counts. A slow node may not know the latest map, and then it
// sends heartbeats but no grants.
func (p *Peer) isReporting(now Instant) bool { return p.monitor.isRecent(p.report.at, now) }

// OnHeartbeatSent records a heartbeat to the peer. It reports whether an earlier one still has no response.
func (p *Peer) OnHeartbeatSent(now Instant) (overdue bool) {
	overdue = p.noResponseSince != 0 && p.getsHeartbeats(now)
	if !overdue {
		p.noResponseSince = now
	}
	if p.path.ungrantedSince == 0 {
		p.path.ungrantedSince = now
	}
	p.heartbeatAt = now
	return overdue
}

// OnResponse records the response to the heartbeat that was sent at sent, even if it is too old to be a lease.
func (p *Peer) OnResponse(sent Instant, diskStuck bool, now Instant) {
	if p.stuck || diskStuck {
		p.stuckAt = now
	}
	p.stuck = diskStuck
	p.trips.isSilent = false
	p.measurePath(sent, now)
}

// OnGrant records a valid response: it is the newest, and this node's map is new enough for it.
func (p *Peer) OnGrant(now Instant) { p.grantedAt = now }

// LastHeartbeat returns when the peer was last sent a heartbeat.
func (p *Peer) LastHeartbeat() Instant { return p.heartbeatAt }

// LastGrant returns the time of the last OnGrant, or of AddPeer.
func (p *Peer) LastGrant() Instant { return p.grantedAt }

// getsHeartbeats reports whether the peer is sent heartbeats regularly. If not, its silence means nothing.
func (p *Peer) getsHeartbeats(now Instant) bool {
	return now.Sub(p.heartbeatAt) <= p.monitor.thresholds.SuspectTimeout/2
}

// Liveness returns Unreachable if the peer's process is gone, NoHeartbeat if it has sent nothing for SuspectTimeout
// although it was sent heartbeats all the time, and otherwise OK.
func (p *Peer) Liveness(now Instant) Reason {
	m := p.monitor
	switch {
	case p.refused:
		return Unreachable
	case p.noResponseSince != 0 && p.getsHeartbeats(now) &&
		m.awakeSince(p.noResponseSince, now) > m.thresholds.SuspectTimeout:
		return NoHeartbeat
	}
	return OK
}

// IsSuspect reports whether Liveness is not OK.
func (p *Peer) IsSuspect(now Instant) bool { return p.Liveness(now) != OK }

// IsSuspectFor is IsSuspect with a longer timeout. That does not apply if the peer's process is known to be gone.
func (p *Peer) IsSuspectFor(timeout time.Duration, now Instant) bool {
	return p.IsSuspect(now) && (p.refused || now.Sub(p.noResponseSince) > timeout)
}

// IsUnreachable reports whether the peer's address has refused a connection since its last message.
func (p *Peer) IsUnreachable() bool { return p.refused }

// IsGranting reports whether the peer has responded to a heartbeat within SuspectTimeout.
func (p *Peer) IsGranting(now Instant) bool {
	return !p.refused && p.monitor.awakeSince(p.grantedAt, now) <= p.monitor.thresholds.SuspectTimeout
}

// DeniesLease reports whether the peer must lose its partitions because it is down. Call it for each of its heartbeats,
// with what the map says. It is true as soon as probes to the peer are known to get lost, and otherwise after three
// times SlowTimeout. So if only Raft's connections fail for a moment, no request has to wait.
func (p *Peer) DeniesLease(down bool, now Instant) bool {
	if !down {
		p.downSince = 0
		return false
	}
	if p.downSince == 0 {
		p.downSince = now
	}
	return p.losesProbes(now) || now.Sub(p.downSince) > 3*p.monitor.thresholds.SlowTimeout
}

// TakeoverReason returns why the takeover delay has run out for a peer that is primary.
func (p *Peer) TakeoverReason(now Instant) Reason {
	switch {
	case p.refused:
		return Unreachable
	case p.downSince != 0 && now.Sub(p.report.at) <= p.monitor.thresholds.SuspectTimeout:
		return MarkedDown
	}
	return NoHeartbeat
}

// Draining returns DiskFull or Stopping if the peer must get no new role and lose its current ones; otherwise OK.
func (p *Peer) Draining() Reason {
	switch {
	case p.report.Full:
		return DiskFull
	case p.stoppingSince != 0:
		return Stopping
	}
	return OK
}

// IsFull reports whether the peer says that its disk is nearly full.
func (p *Peer) IsFull() bool { return p.report.Full }

// StoppingSince returns when the peer first said that it will stop; zero if it has not.
func (p *Peer) StoppingSince() Instant { return p.stoppingSince }

// IsSlow reports whether the peer says that it is slow.
func (p *Peer) IsSlow() bool { return p.report.Slow }

// SlowReason returns why the peer says that it is slow; OK if it does not. It sends no reason, so the
// reason is inferred from its disk latency.
func (p *Peer) SlowReason() Reason {
	switch {
	case !p.report.Slow:
		return OK
	case p.report.Disk.typical() > diskFloor:
		return SlowDisk
	}
	return SlowNetwork
}
