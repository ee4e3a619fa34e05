package replica

import (
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Ping sends a peer a heartbeat if one is due. Nodes that share no partition exchange none otherwise, so neither would
// be among the other's Suspects. Call it at every tick while a response of the peer is awaited.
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
