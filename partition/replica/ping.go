package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Ping sends the peer a heartbeat if one is due. Call it at every tick while waiting for a response from the peer.
// Nodes that share no partition exchange no regular heartbeats, so Suspects would otherwise miss the peer's failure.
func (n *Node) Ping(id partition.NodeID, now health.Instant) {
	n.setTime(now)
	n.usedAt = n.now
	if !n.up || id == n.cfg.Self || !n.m.HasPeer(id) {
		return
	}
	p := n.peer(id)
	if n.now.Sub(p.health.LastHeartbeat()) >= n.cfg.HeartbeatInterval {
		p.sendHeartbeat()
	}
}
