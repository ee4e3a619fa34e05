package replica

import (
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// peer is another node: the leases between it and this one, and its health.
type peer struct {
	node *Node // this one
	id   partition.NodeID
	inc  partition.Incarnation // the highest that this node knows

	health *health.Peer // whether it works

	lacksTime       bool           // it does not know the cluster's time
	timeConfirmedAt health.Instant // when this node sent the last question that it has answered with the time
	uncertainty     time.Duration  // how much later its time may be than it has told; see ttlClock.doubt

	// The lease that it grants this node, for terms up to leaseVersion.
	leaseStart   health.Instant // of the Beacon that it answers
	leaseUntil   health.Instant
	leaseVersion partition.Version // 0: it refuses

	// The promise that this node made to the peer, for terms up to grantedVersion.
	// Invariant: on a common clock a lease at the peer ends before noTakeoverUntil here.
	noTakeoverUntil health.Instant
	grantedVersion  partition.Version

	// openTakeovers counts this node's proposals to take over from the peer whose outcome is unknown.
	// Invariant: while it is above 0 nothing is granted.
	openTakeovers int
	// tookOverAt is the last ring version at which this node became primary of a partition that the peer may
	// have led.
	tookOverAt partition.Version

	heartbeatVersion partition.Version // the ring version that the last heartbeat named

	ackedAt       health.Instant // when it last acknowledged anything
	inflightBytes int            // bytes of entries sent to it and not acknowledged
	throttled     []*progress    // copies that wait until inflightBytes is below Config.MaxInflightBytes
}

// peer returns the state that this node keeps of another node. The first call makes it.
func (n *Node) peer(id partition.NodeID) *peer {
	p := n.peers[id]
	if p == nil {
		// A grant for an earlier beacon does not count, because that beacon was not sent by this process.
		p = &peer{node: n, id: id, health: n.health.AddPeer(id, n.now), leaseStart: n.now}
		n.peers[id] = p
	}
	return p
}
