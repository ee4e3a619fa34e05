package router

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
)

// ErrNoPartition is partition.ErrUnavailable for a partition that the cluster does not have.
var ErrNoPartition = fmt.Errorf("%w: there is no partition", partition.ErrUnavailable)

// Routes is the newest map, with what this node knows of each partition in addition. Each new map comes with
// new Routes, so readers need no lock.
type Routes struct {
	*partition.Map               // nil: there is none yet
	Up             bool          // Map, or an earlier one, shows this node's present incarnation
	commits        []knownCommit // of each partition; all Routes share them
	next           chan struct{} // closed once there are newer Routes
}

// Routes returns the newest Routes.
func (r *Router) Routes() *Routes { return r.routes.Load() }

// Map returns the map that operations use, nil before there is one.
func (r *Router) Map() *partition.Map { return r.routes.Load().Map }

// Adopt gives the Router a newer map. Config.Here must have that map already. up: the map, or an earlier one,
// shows this node's present incarnation.
func (r *Router) Adopt(m *partition.Map, up bool) {
	old := r.routes.Load()
	routes := &Routes{Map: m, Up: up, commits: old.commits, next: make(chan struct{})}
	if routes.commits == nil {
		routes.commits = make([]knownCommit, len(m.Table))
	}
	if old.Map != nil && m.Stamp > old.Stamp {
		now := time.Now()
		r.closed.advancedAt.Store(&now)
	}
	r.routes.Store(routes)
	r.longPolls.cancelStale(m)
	close(old.next)
}

// WaitFor returns the first Routes for which ready returns true. False: ctx or the Router has ended before.
func (r *Router) WaitFor(ctx context.Context, ready func(*Routes) bool) (*Routes, bool) {
	for {
		routes := r.routes.Load()
		if ready(routes) {
			return routes, true
		}
		select {
		case <-routes.next:
		case <-ctx.Done():
			return routes, false
		case <-r.ctx.Done():
			return routes, false
		}
	}
}

// Of returns the partition of a key.
func (routes *Routes) Of(key []byte) partition.ID { return partition.Of(key, len(routes.Table)) }

// Has returns ErrNoPartition unless the cluster has all these partitions. A client or an old node may ask for
// any number.
func (routes *Routes) Has(partitions ...partition.ID) error {
	for _, p := range partitions {
		if int(p) >= len(routes.Table) {
			return fmt.Errorf("%w %d in this cluster", ErrNoPartition, p)
		}
	}
	return nil
}

// checkLevel returns an error if the cluster still has a node that does not know the operation. The level never
// falls, so no earlier attempt has been sent.
func (routes *Routes) checkLevel(op *partition.Op) error {
	if op.Kind != partition.OpAdd && !op.KeepEnd || routes.Level >= partition.AddLevel {
		return nil
	}
	oldest := slices.MinFunc(routes.Peers, func(a, b partition.Peer) int { return cmp.Compare(a.Level, b.Level) })
	return fmt.Errorf("%w: node %s has an older release, which cannot do this: upgrade it first", partition.ErrUnavailable, oldest.Name)
}

// info says which map an operation used.
func (routes *Routes) info(p partition.ID) partition.Info {
	return partition.Info{Partition: p, Version: routes.Version}
}

// primaryName returns the name of a partition's primary.
func (routes *Routes) primaryName(p partition.ID) string {
	peer, _ := routes.Peer(routes.Table[p].Primary)
	return peer.Name
}

// byPrimary groups partitions by their primary, and keeps their order.
func (routes *Routes) byPrimary(partitions []partition.ID) map[partition.NodeID][]partition.ID {
	groups := make(map[partition.NodeID][]partition.ID)
	for _, p := range partitions {
		primary := routes.Table[p].Primary
		groups[primary] = append(groups[primary], p)
	}
	return groups
}
