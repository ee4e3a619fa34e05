package member

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
	"pipelinedht/partition/notify"
)

// SettledFor reports whether every partition with a replica on the node has reached its target placement.
//
// If a partition involves an unavailable peer or lacks space, only this node's own role must be settled. Partitions
// without a live in-sync replica are ignored.
func SettledFor(v health.View, id partition.NodeID) bool {
	for i := range v.Map.Rows {
		row := &v.Map.Rows[i]
		switch {
		case !row.HasReplica(id), row.Settled():
		case !involvesUnavailable(v, row) && !v.Map.LacksRoom(row):
			return false
		case countLive(v, row) == 0:
		case !ownRoleSettled(v, row, id):
			return false
		}
	}
	return true
}

// settledAt reports whether the map has at least that ring version, and is settled except for unavailable peers.
func settledAt(v health.View, version partition.RingVersion) bool {
	return v.Map != nil && v.Map.Version >= version && SettledExceptDown(v)
}

// SettledExceptDown reports whether rebalancing is done: no peer is leaving or importing keys, and every partition has
// reached its target placement. It ignores unavailable peers and the partitions that involve them.
func SettledExceptDown(v health.View) bool {
	for _, p := range v.Map.Peers {
		if !v.IsUnavailable(p.ID) && (p.State == partition.Leaving || p.Importing) {
			return false
		}
	}
	return CountRows(v.Map, func(row *partition.Row) bool { return !row.Settled() && !involvesUnavailable(v, row) }) == 0
}

// involvesUnavailable reports whether the row's in-sync set or target has an unavailable peer.
func involvesUnavailable(v health.View, row *partition.Row) bool {
	return slices.ContainsFunc(row.InSync, v.IsUnavailable) || slices.ContainsFunc(row.Target, v.IsUnavailable)
}

// ownRoleSettled reports whether the node has the role that the row's target assigns to it. Two other roles also count:
// primary in place of an unavailable preferred primary, and follower outside the target. Such a follower is kept until
// the whole target is in sync.
func ownRoleSettled(v health.View, row *partition.Row, id partition.NodeID) bool {
	if !slices.Contains(row.Target, id) {
		return row.Primary != id
	}
	if !slices.Contains(row.InSync, id) {
		return false
	}

	preferred := len(row.Target) > 0 && row.Target[0] == id
	isPrimary := row.Primary == id
	if preferred == isPrimary {
		return true
	}
	return isPrimary && len(row.Target) > 0 && v.IsUnavailable(row.Target[0])
}

// SettlingView returns a view of m in which slow peers count as unavailable. A slow peer's replicas stay out of sync,
// and a join, leave or start should not wait for those replicas.
func (mb *Member) SettlingView(m *partition.Map) health.View {
	if m == nil {
		return health.View{Map: m}
	}
	slow := maps.Clone(mb.Sickness().Nodes)
	maps.DeleteFunc(slow, func(id partition.NodeID, _ health.Reason) bool {
		p, _ := m.Peer(id)
		return p.State != partition.Active || p.Importing
	})
	return health.View{Map: m, Unhealthy: slow}
}

// isSettled reports whether this node has its share of the replicas. A slow node may not become primary or in sync
// while it is slow, so it counts as settled once it has the data to take over from another node.
func (mb *Member) isSettled(m *partition.Map) bool {
	view := mb.SettlingView(m)
	delete(view.Unhealthy, mb.Record.Node)
	return SettledFor(view, mb.Record.Node) || mb.Sickness().CaughtUp
}

// WaitUntilSettled returns the first map in which this node has its share of the replicas.
func (mb *Member) WaitUntilSettled(ctx context.Context) (*partition.Map, error) {
	for {
		// A node can become slow without a change of the map, so watch for that too.
		var viewChanged <-chan struct{} = mb.hostOpened
		if h := mb.Host(); h != nil {
			viewChanged = h.SicknessChanged()
		}

		waitCtx, cancel := notify.Until(ctx, viewChanged)
		m, err := mb.Raft.WaitFor(waitCtx, mb.isSettled)
		cancel()
		if err == nil || ctx.Err() != nil || errors.Is(err, fsm.ErrClosed) {
			return m, err
		}
	}
}

// IsCaughtUp reports whether all of the node's replicas have been in sync at some time since its start.
func (mb *Member) IsCaughtUp() bool {
	if mb.caughtUp.Load() {
		return true
	}
	// A map from before this start of the node proves nothing, because the node may have no replicas in it.
	if m := mb.HostMap(); m != nil && m.IsUpIn(mb.Record.Node, mb.Record.Incarnation) && mb.isSettled(m) {
		mb.caughtUp.Store(true)
	}
	return mb.caughtUp.Load()
}

// othersSettleTimeout is how long a join or leave whose own part is done waits for the other nodes.
const othersSettleTimeout = 10 * time.Second

// WaitForOthers waits up to othersSettleTimeout until the given peers use a settled map of at least that ring version,
// so that a join or leave appears complete on every node. It also waits for this node, if it is in the given cluster.
func (mb *Member) WaitForOthers(ctx context.Context, cluster partition.ClusterID, peers []partition.Peer, version partition.RingVersion) {
	ctx, cancel := context.WithTimeout(ctx, othersSettleTimeout)
	defer cancel()
	for !mb.othersSettled(ctx, cluster, peers, version) && clock.SleepWithJitter(ctx, pollInterval) == nil {
	}
}

// othersSettled polls the peers once, and reports whether each uses a map of at least the given version with no pending
// moves. Unreachable peers are ignored.
func (mb *Member) othersSettled(ctx context.Context, cluster partition.ClusterID, peers []partition.Peer, version partition.RingVersion) bool {
	if mb.Record.Cluster == cluster && !settledAt(mb.SettlingView(mb.HostMap()), version) {
		return false
	}
	for _, p := range peers {
		info, err := mb.JoinRPC.Info(ctx, p.Address, joinrpc.Request{})
		if err == nil && info.Cluster == cluster && (info.Version < version || !info.Settled) {
			return false
		}
	}
	return true
}
