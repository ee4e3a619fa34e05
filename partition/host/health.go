package host

import (
	"context"
	"maps"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/logsample"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/replica"
)

// degradedNodes publishes which nodes are slow.
type degradedNodes struct {
	last    map[partition.NodeID]health.Reason // at the last tick; lockedCore.mu guards it
	changed notify.Signal
}

func (d *degradedNodes) update(nodes map[partition.NodeID]health.Reason) {
	if !maps.Equal(nodes, d.last) {
		d.last = nodes
		d.changed.Fire()
	}
}

// DegradedNodes returns the nodes with a slow disk, network or clock (gray failure), this one included, as of the
// last tick.
func (h *Host) DegradedNodes() map[partition.NodeID]health.Reason {
	h.core.mu.Lock()
	defer h.core.mu.Unlock()
	return maps.Clone(h.degraded.last)
}

// DegradedChanged returns a channel that is closed when DegradedNodes changes.
func (h *Host) DegradedChanged() <-chan struct{} { return h.degraded.changed.Next() }

// degradedLocked returns the core's degraded nodes, plus this one if its clock stalls frequently.
func (c *lockedCore) degradedLocked(now health.Instant) map[partition.NodeID]health.Reason {
	nodes := c.node.DegradedNodes()
	if c.stalls.AreFrequent(now) {
		if nodes == nil {
			nodes = make(map[partition.NodeID]health.Reason)
		}
		nodes[c.cfg.Self] = health.ClockStall
	}
	return nodes
}

// logOwnHealth logs when this node becomes degraded and when it recovers, until ctx is done.
func (h *Host) logOwnHealth(ctx context.Context) {
	logged := health.OK
	for {
		changed := h.DegradedChanged()
		reason := h.DegradedNodes()[h.cfg.Self]
		switch reason {
		case logged:
		case health.OK:
			h.cfg.Logger.Info("this node takes writes in time again")
		default:
			h.cfg.Logger.Warn("this node takes writes badly, so the others write without it as far as they can: see dht status",
				"because_of", reason.SlowComponent())
		}
		logged = reason
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// dropLogInterval is the minimum time between two log lines for one peer and reason. One failure drops a peer from
// hundreds of partitions, in several proposals.
const dropLogInterval = 10 * time.Second

// logDrops logs why this node has dropped followers or taken over from primaries, until ctx is done. The cause is on
// the other node, so the level is Info.
func (h *Host) logDrops(ctx context.Context) {
	var limiter logsample.Limiter[replica.DroppedReplica]
	for drops := range h.drops.all(ctx) {
		for _, d := range drops {
			if !limiter.Allow(d, dropLogInterval) {
				continue
			}
			msg := "dropped a follower from in-sync sets"
			if d.WasPrimary {
				msg = "took partitions over from their primary"
			}
			h.cfg.Logger.Info(msg, "peer", d.Peer, "state", d.Reason.State(), "reason", d.Reason)
		}
	}
}
