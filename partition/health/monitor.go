package health

import (
	"time"

	"pipelinedht/partition"
)

// TickInterval is the longest time that should pass between calls to Monitor.Evaluate. It deliberately differs from 100
// ms, the period of Linux's CPU quotas, so that heartbeats do not always reach a throttled peer at the same point in
// that period.
const TickInterval = 93 * time.Millisecond

// Thresholds are the timeouts of a Monitor.
type Thresholds struct {
	SuspectTimeout time.Duration // a peer is suspect after this long without a lease grant, or with a stuck store
	AckTimeout     time.Duration // a peer that grants leases is suspect after this long without an acknowledgement
	ProbeInterval  time.Duration // time between path probes, and length of a measurement round (delay.go)
	SlowTimeout    time.Duration // how long a node must stay down, or back up, before its state counts as stable
	SlowCooldown   time.Duration // extra time for which a node counts as slow after a relapse; doubles each time
}

// DefaultThresholds returns the timeouts for a cluster on one site. They depend on the duration of leases: see
// replica.DefaultConfig.
func DefaultThresholds() Thresholds {
	return Thresholds{
		SuspectTimeout: time.Second,
		AckTimeout:     5 * time.Second,
		ProbeInterval:  2 * time.Second,
		SlowTimeout:    5 * time.Second,
		SlowCooldown:   time.Minute,
	}
}

// Monitor tracks the health of one node and its peers. It covers all peers, because a gray failure can only be detected
// by comparing nodes.
type Monitor struct {
	self       partition.NodeID
	thresholds Thresholds
	startedAt  Instant
	pauses     PauseDetector // detects long gaps between inputs

	peers         []*Peer
	local         []partition.NodeID // peers in this node's zone; see localPeers
	expectedPeers []partition.NodeID // other nodes in the map, except replaced nodes
	responding    int                // how many peers responded at the last Evaluate
	ledAt         Instant            // when this node last was the primary of any partition
	probedAt      Instant            // when the last round of probes was due
	// arrivedAt is when a peer last acknowledged a large message. With three or more zones up, peers in this node's
	// zone do not count; see localPeers.
	arrivedAt Instant

	evaluatedAt Instant
	roundAt     Instant // when the current measurement round began
	lateTicks   waits   // lateness of the ticks in the current round
	ownPauses   delays  // delays caused by pauses of this process

	disk    disk
	cpu     cpu
	verdict verdict
}

func NewMonitor(self partition.NodeID, thresholds Thresholds, now Instant) *Monitor {
	// A gap of several ticks counts as a pause. Startup is treated as the end of a pause.
	pauses := PauseDetector{Threshold: thresholds.SuspectTimeout / 2, resumed: now}
	return &Monitor{self: self, thresholds: thresholds, pauses: pauses, startedAt: now, evaluatedAt: now, roundAt: now}
}

// AddPeer begins to monitor another node.
func (m *Monitor) AddPeer(id partition.NodeID, now Instant) *Peer {
	p := &Peer{monitor: m, id: id, grantedAt: now, lastMessageAt: now}
	m.peers = append(m.peers, p)
	return p
}

// SetPeers must be called when the map's peers have changed.
func (m *Monitor) SetPeers(agreed *partition.Map) {
	m.local = localPeers(agreed, m.self)

	m.expectedPeers = nil
	for _, p := range agreed.Peers {
		if p.ID != m.self && p.State != partition.Replaced {
			m.expectedPeers = append(m.expectedPeers, p.ID)
		}
	}
}

// Advance records the time of an input and of the previous one, to detect pauses of this process.
func (m *Monitor) Advance(last, now Instant) { m.pauses.Observe(last, now) }

// Resumed returns when the last pause of this process ended.
func (m *Monitor) Resumed() Instant { return m.pauses.Resumed() }

// awakeSince returns the time since t, or since the last pause of this process if that ended later.
func (m *Monitor) awakeSince(t, now Instant) time.Duration {
	return now.Sub(max(t, m.pauses.Resumed()))
}

// isRecent reports whether a peer's report received at t is still current. Peers refresh their reports every
// ProbeInterval.
func (m *Monitor) isRecent(t, now Instant) bool {
	return t != 0 && now.Sub(t) <= 3*m.thresholds.ProbeInterval
}

func (m *Monitor) countPeers(counts func(*Peer) bool) (n int) {
	for _, p := range m.peers {
		if counts(p) {
			n++
		}
	}
	return n
}
