package host

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/logsample"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/replica"
)

// Sickness describes the slow nodes (gray failures) that this node knows of. The value is shared, and must not be
// modified.
type Sickness struct {
	// Nodes holds the nodes that are slow or are handing over their roles, possibly including this node.
	Nodes map[partition.NodeID]health.Reason

	// The other fields are about this node, and are set only if it is among Nodes.
	Own      health.Reason
	BadLinks []partition.NodeID
	CaughtUp bool // this node's replicas have caught up, except those whose primary is unresponsive
}

// publishedSlowness lets any goroutine read the Sickness of the last tick without a lock.
type publishedSlowness struct {
	last    atomic.Pointer[Sickness]
	changed notify.Signal
}

func (p *publishedSlowness) load() Sickness {
	if last := p.last.Load(); last != nil {
		return *last
	}
	return Sickness{}
}

func (p *publishedSlowness) update(s Sickness) {
	last := p.load()
	if !maps.Equal(s.Nodes, last.Nodes) || !slices.Equal(s.BadLinks, last.BadLinks) || s.CaughtUp != last.CaughtUp {
		p.last.Store(new(s))
		p.changed.Fire()
	}
}

// Sickness returns the slow nodes as of the last tick. It is cheap enough for every request.
func (h *Host) Sickness() Sickness { return h.slowness.load() }

// SicknessChanged returns a channel that is closed when Sickness changes.
func (h *Host) SicknessChanged() <-chan struct{} { return h.slowness.changed.Next() }

// slownessLocked returns the slow nodes known to the core, plus this node if its clock stalls frequently.
func (c *lockedCore) slownessLocked(now health.Instant) Sickness {
	s := Sickness{Nodes: c.node.DegradedNodes()}
	if c.stalls.AreFrequent(now) && s.Nodes[c.cfg.Self] != health.DiskStuck {
		if s.Nodes == nil {
			s.Nodes = make(map[partition.NodeID]health.Reason)
		}
		s.Nodes[c.cfg.Self] = health.ClockStall
	}

	s.Own = s.Nodes[c.cfg.Self]
	if s.Own != health.OK {
		s.CaughtUp = c.node.HasCaughtUp()
	}
	if s.Own == health.BadLink {
		s.BadLinks = c.node.BadLinks()
	}
	return s
}

// logOwnHealth logs when this node becomes slow and when it recovers, until ctx is done.
func (h *Host) logOwnHealth(ctx context.Context) {
	logged := health.OK
	for {
		changed := h.SicknessChanged()
		reason := h.Sickness().Own
		switch reason {
		case logged:
		case health.OK:
			h.cfg.Logger.Info("this node is no longer slow")
		case health.Accused:
			h.cfg.Logger.Info("a peer reports that this node is slow, so this node is handing its partitions over")
		case health.BadLink:
			h.cfg.Logger.Warn("this node has a bad link to a peer, so it is handing its partitions over: see dht status")
		default:
			h.cfg.Logger.Warn("this node is slow, so the other nodes bypass it where they can: see dht status",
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
