package health

import (
	"time"

	"pipelinedht/partition"
)

// TickInterval is the longest time that should pass between two calls of Monitor.Evaluate. It is not quite 100 ms, the
// period of Linux's CPU quotas. Otherwise every heartbeat would find a throttled peer in the same phase.
const TickInterval = 93 * time.Millisecond

// Thresholds are the timeouts of a Monitor.
type Thresholds struct {
	SuspectTimeout time.Duration // a peer is suspect after this long without a lease grant, or with a stuck store
	AckTimeout     time.Duration // or after this long without an acknowledgement, although it grants leases
	ProbeInterval  time.Duration // between path probes, and the length of a round: see delay.go
	SlowTimeout    time.Duration // how long a node must be down, or back, before the others rely on that
	SlowCooldown   time.Duration // how much longer a node stays slow after a relapse; doubles with each further one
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

// Monitor is what one node knows of its own health and of its peers'. It covers all peers, because a gray failure
// shows only in comparison.
type Monitor struct {
	self       partition.NodeID
	thresholds Thresholds
	startedAt  Instant
	pauses     PauseDetector // between any two inputs

	peers         []*Peer
	local         []partition.NodeID // see localPeers
	expectedPeers []partition.NodeID // the others in the map, apart from those that were replaced
	responding    int                // how many peers responded at the last Evaluate
	ledAt         Instant            // when this node last was the primary of any partition
	probedAt      Instant            // when the last round of probes was due
	arrivedAt     Instant            // when a large message was last known to have reached a peer that is not local

	evaluatedAt Instant
	roundAt     Instant // when the current round began
	lateTicks   waits   // of the current round
	ownPauses   delays  // by which this process delays everything

	disk    disk
	cpu     cpu
	verdict verdict
}

// NewMonitor returns the Monitor of a node that starts now.
func NewMonitor(self partition.NodeID, thresholds Thresholds, now Instant) *Monitor {
	// A gap of several ticks was a pause. The start counts as the end of one.
	pauses := PauseDetector{Threshold: thresholds.SuspectTimeout / 2, resumed: now}
	return &Monitor{self: self, thresholds: thresholds, pauses: pauses, startedAt: now, evaluatedAt: now, roundAt: now}
}

// AddPeer begins to monitor another node.
func (m *Monitor) AddPeer(id partition.NodeID, now Instant) *Peer {
	p := &Peer{monitor: m, id: id, grantedAt: now, heardAt: now}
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

// awakeSince returns the time since t, or since the last pause of this process if that ended later.
func (m *Monitor) awakeSince(t, now Instant) time.Duration {
	return now.Sub(max(t, m.pauses.Resumed()))
}

// isRecent reports whether what a peer said at t still counts. Peers repeat themselves with every probe.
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
