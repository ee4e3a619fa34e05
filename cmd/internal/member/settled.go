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

// SettledFor reports whether every partition that concerns the node has its copies where they should be.
// Peers that are down cannot hold that up, nor can a lack of room. In such a row, only the node's own part
// counts. A row whose in-sync copies are all down does not count at all.
func SettledFor(v health.View, id partition.NodeID) bool {
	for i := range v.Map.Table {
		row := &v.Map.Table[i]
		switch {
		case !row.HasCopy(id), row.Settled():
		case !involvesUnavailable(v, row) && !v.Map.LacksRoom(row):
			return false
		case countLive(v, row) == 0:
		case !ownRoleSettled(v, row, id):
			return false
		}
	}
	return true
}

// settledAt reports whether the map has at least that version, and is settled except for peers that are down.
func settledAt(v health.View, version partition.Version) bool {
	return v.Map != nil && v.Map.Version >= version && SettledExceptDown(v)
}

// SettledExceptDown is partition.Map.Settled without the rows that concern peers which are down.
func SettledExceptDown(v health.View) bool {
	for _, p := range v.Map.Peers {
		if !v.IsUnavailable(p.ID) && (p.State == partition.Leaving || p.Importing) {
			return false
		}
	}
	return CountRows(v.Map, func(row *partition.Row) bool { return !row.Settled() && !involvesUnavailable(v, row) }) == 0
}

// involvesUnavailable reports whether the row has a copy at a peer that is down, or wants one there.
func involvesUnavailable(v health.View, row *partition.Row) bool {
	return slices.ContainsFunc(row.InSync, v.IsUnavailable) || slices.ContainsFunc(row.Target, v.IsUnavailable)
}

// ownRoleSettled reports whether the node itself has the role in the row that it should have. It may be
// primary in place of a peer that is down.
func ownRoleSettled(v health.View, row *partition.Row, id partition.NodeID) bool {
	if slices.Contains(row.Target, id) != slices.Contains(row.InSync, id) {
		return false
	}
	preferred := len(row.Target) > 0 && row.Target[0] == id
	isPrimary := row.Primary == id
	return preferred == isPrimary || isPrimary && len(row.Target) > 0 && v.IsUnavailable(row.Target[0])
}

// SettlingView returns m with the other nodes that are slow. Their replicas are not in sync for as long as that lasts,
// and no join, leave or start waits for them.
func (mb *Member) SettlingView(m *partition.Map) health.View {
	h := mb.Host()
	if h == nil || m == nil {
		return health.View{Map: m}
	}
	slow := h.DegradedNodes()
	maps.DeleteFunc(slow, func(id partition.NodeID, _ health.Reason) bool {
		p, _ := m.Peer(id)
		return id == mb.Record.Node || p.State != partition.Active || p.Importing
	})
	return health.View{Map: m, Unhealthy: slow}
}

// WaitUntilSettled returns the first map in which this node has its share of the replicas.
func (mb *Member) WaitUntilSettled(ctx context.Context) (*partition.Map, error) {
	for {
		// No change of the map says that a node has become slow.
		var viewChanged <-chan struct{} = mb.hostOpened
		if h := mb.Host(); h != nil {
			viewChanged = h.DegradedChanged()
		}
		waitCtx, cancel := notify.Until(ctx, viewChanged)
		m, err := mb.Raft.WaitFor(waitCtx, func(m *partition.Map) bool { return SettledFor(mb.SettlingView(m), mb.Record.Node) })
		cancel()
		if err == nil || ctx.Err() != nil || errors.Is(err, fsm.ErrClosed) {
			return m, err
		}
	}
}

// IsCaughtUp reports whether all copies that the node should have were in sync, at some time since its start.
func (mb *Member) IsCaughtUp() bool {
	if mb.caughtUp.Load() {
		return true
	}
	// A map from before this start says nothing, because the node may have no copies there.
	if m := mb.UsedMap(); m != nil && m.IsUpIn(mb.Record.Node, mb.Record.Incarnation) && SettledFor(mb.SettlingView(m), mb.Record.Node) {
		mb.caughtUp.Store(true)
	}
	return mb.caughtUp.Load()
}

// othersSettleTimeout is how long a join or leave whose own part is done waits for the other nodes.
const othersSettleTimeout = 10 * time.Second

// WaitForOthers waits, for othersSettleTimeout at most, until these peers of a cluster use a map of that version or
// a later one, in which everything is in place. If this node is in the cluster, it counts, too. After that,
// every node that the user asks shows the whole change.
func (mb *Member) WaitForOthers(ctx context.Context, cluster partition.ClusterID, peers []partition.Peer, version partition.Version) {
	ctx, cancel := context.WithTimeout(ctx, othersSettleTimeout)
	defer cancel()
	for !mb.othersSettled(ctx, cluster, peers, version) && clock.SleepWithJitter(ctx, pollInterval) == nil {
	}
}

// othersSettled asks the peers once. Peers that do not answer do not count.
func (mb *Member) othersSettled(ctx context.Context, cluster partition.ClusterID, peers []partition.Peer, version partition.Version) bool {
	if mb.Record.Cluster == cluster && !settledAt(mb.SettlingView(mb.UsedMap()), version) {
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
