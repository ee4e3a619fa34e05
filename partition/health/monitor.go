package health

import (
	"time"

	"pipelinedht/partition"
)

// Thresholds are the timeouts of a Monitor.
type Thresholds struct {
	SuspectTimeout time.Duration // without a lease grant, or with a store that hangs: the peer is suspect
	AckTimeout     time.Duration // without an acknowledgement, though the peer grants leases: the same
	ProbeInterval  time.Duration // between the large messages that show whether data arrive
	SlowTimeout    time.Duration // ten times as slow as the others, for so long: the node counts as slow
	SlowCooldown   time.Duration // of normal latency before a slow node counts as fast again; doubles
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

// Monitor is what one node knows of its own health and of its peers'. It has all peers because a gray failure
// shows only in comparison.
type Monitor struct {
	self   partition.NodeID
	limits Thresholds
	pauses PauseDetector // between any two inputs

	peers      []*Peer
	local      []partition.NodeID // see localPeers
	responding int                // how many peers responded at the last Evaluate
	probedAt   Instant            // when the last round of probes was due
	arrivedAt  Instant            // when a large message was last known to have reached a peer that is not local

	disk disk
	slow slowness
}

// NewMonitor returns the Monitor of a node that starts now.
func NewMonitor(self partition.NodeID, limits Thresholds, now Instant) *Monitor {
	// Ticks come every 100 ms, so a much longer gap was a pause. The start counts as the end of one.
	pauses := PauseDetector{Threshold: limits.SuspectTimeout / 2, resumed: now}
	return &Monitor{self: self, limits: limits, pauses: pauses, slow: slowness{pauses: pauses, evaluatedAt: now}}
}

// AddPeer begins to monitor another node.
func (m *Monitor) AddPeer(id partition.NodeID, now Instant) *Peer {
	p := &Peer{monitor: m, id: id, grantedAt: now}
	m.peers = append(m.peers, p)
	return p
}

// Advance records that the node has an input now, and had the previous one at last.
func (m *Monitor) Advance(last, now Instant) { m.pauses.Observe(last, now) }

// awakeSince returns the time since t, or since the last pause of this process if that ended later.
func (m *Monitor) awakeSince(t, now Instant) time.Duration {
	return now.Sub(max(t, m.pauses.Resumed()))
}
