package host

import (
	"context"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
)

// Map returns the latest partition map that the Host has adopted, or nil before the first one.
func (h *Host) Map() *partition.Map { return h.router.Map() }

// NextTimestamp returns the value to propose as the map's next closed timestamp; see router.Router.NextTimestamp. Call it only
// when Map is not nil.
func (h *Host) NextTimestamp() partition.Timestamp { return h.router.NextTimestamp() }

// watchMap adopts every map that the cluster publishes.
func (h *Host) watchMap(ctx context.Context) {
	var seen partition.RingVersion
	isNew := func(m *partition.Map) bool { return m.Version > seen }
	for {
		m, err := h.cfg.Cluster.WaitFor(ctx, isNew)
		if err != nil {
			return
		}
		seen = m.Version
		h.adoptMap()
	}
}

// adoptMap passes the latest map to the core and then to the router, unless they already have it. Both happen under the
// core's lock, so the router uses the new map before any output that the map causes is dispatched.
func (h *Host) adoptMap() {
	m := h.cfg.Cluster.Map()
	if m == nil {
		return
	}

	h.core.do(func(core *replica.Node, now health.Instant) {
		old := h.router.Routes()
		if old.Map == nil {
			h.replicas.init(len(m.Rows))
			h.core.inflight.partitionBytes = make([]int64, len(m.Rows))
		} else if m.Version <= old.Version {
			return
		}

		core.SetMap(m, now)
		h.core.watched.endOldTerms(m)
		if old.Map != nil && m.Timestamp > old.Timestamp {
			h.changefeeds.refreshLocked()
		}
		h.totals.countTakenOver(h.cfg.Self, old.Map, m)

		// A node that has left the map still routes operations. It is no longer a primary, but operations that it
		// accepted earlier may still be in flight.
		self, ok := m.Peer(h.cfg.Self)
		showsThisIncarnation := ok && self.Incarnation == h.cfg.Incarnation
		h.router.Adopt(m, old.Up || showsThisIncarnation)
		if old.Map != nil && !slices.Equal(old.LedBy(h.cfg.Self), h.router.Routes().LedBy(h.cfg.Self)) {
			h.replicas.clearReadAhead()
		}
	})
}

// proposeChanges proposes the core's changes to Raft, one list at a time, and notifies the core once the outcome is
// known. It retries while the outcome is unknown. Retrying is safe, because each change is a compare-and-swap on the
// partition's epoch: at most one attempt is applied, and a completed retry also settles the earlier attempts.
func (h *Host) proposeChanges(ctx context.Context) {
	for changes := range h.changes.all(ctx) {
		var backoff router.Backoff
		for {
			err := h.cfg.Cluster.ChangeReplicas(ctx, changes)
			if err == nil {
				break
			}
			if ctx.Err() != nil {
				return
			}

			h.cfg.Logger.Warn("cannot propose changes of in-sync sets: trying again", "partitions", len(changes), "error", err)
			backoff.Wait(ctx, nil)
		}

		h.adoptMap()
		h.core.do(func(core *replica.Node, now health.Instant) { core.Resolved(now) })
	}
}

// closeTimestamp raises the closed timestamp in the map, and adopts the new map.
func (h *Host) closeTimestamp(ctx context.Context, s partition.Timestamp) error {
	err := h.cfg.Cluster.CloseTimestamp(ctx, s)
	if err == nil {
		h.adoptMap()
	}
	return err
}
