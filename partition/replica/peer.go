package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/latency"
)

// peer is this node's state for another node, shared by all partitions.
type peer struct {
	node *Node // this one
	id   partition.NodeID
	inc  partition.Incarnation // the highest that this node knows

	health *health.Peer

	lacksTime       bool           // it does not know the TTL clock's time
	timeConfirmedAt health.Instant // when this node sent the last heartbeat that the peer has responded to
	uncertainty     time.Duration  // how far its time may be ahead of what it reported; see ttlClock.uncertainty

	// The lease that the peer has granted this node, for terms up to leaseVersion.
	leaseStart   health.Instant // when the granted heartbeat was sent
	leaseUntil   health.Instant
	leaseVersion partition.Version // 0 if the lease is denied

	// The takeover delay of this node's last grant to the peer, for terms up to grantedVersion.
	// Invariant: on a common clock, the peer's lease expires before noTakeoverUntil.
	noTakeoverUntil health.Instant
	grantedVersion  partition.Version

	// openTakeovers counts this node's proposals to take over from the peer whose outcome is unknown.
	// Invariant: no lease is granted while it is above 0.
	openTakeovers int
	// tookOverAt is the last ring version at which this node became primary of a partition that the peer may
	// have led.
	tookOverAt partition.Version

	heartbeatVersion partition.Version // the ring version that the last heartbeat named

	ackedAt    health.Instant    // when it last acknowledged anything
	ackLatency latency.Histogram // from sending entries to their acknowledgement; only for reporting
	// inflightBytes is the size of the entries sent to it and not acknowledged.
	// Invariant: it is the sum over progress.inflights of all its replicas.
	inflightBytes int
	throttled     []*progress // replicas that wait until inflightBytes is below Config.MaxInflightBytes
}

// peer returns the state for another node, and creates it on first use.
func (n *Node) peer(id partition.NodeID) *peer {
	p := n.peers[id]
	if p == nil {
		// leaseStart excludes grants for the heartbeats of an earlier incarnation.
		p = &peer{node: n, id: id, health: n.health.AddPeer(id, n.now), leaseStart: n.now}
		n.peers[id] = p
	}
	return p
}
