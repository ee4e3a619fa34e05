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
		case !concernsDown(v, row) && !v.Map.LacksRoom(row):
			return false
		case countLive(v, row) == 0:
		case !ownPartSettled(v, row, id):
			return false
		}
	}
	return true
}

// settledSince reports whether the map has at least that version, and is settled except for peers that are down.
func settledSince(v health.View, version partition.Version) bool {
	return v.Map != nil && v.Map.Version >= version && SettledExceptDown(v)
}

// SettledExceptDown is partition.Map.Settled without the rows that concern peers which are down.
func SettledExceptDown(v health.View) bool {
	for _, p := range v.Map.Peers {
		if !v.IsUnavailable(p.ID) && (p.State == partition.Leaving || p.Importing) {
			return false
		}
	}
	return CountRows(v.Map, func(row *partition.Row) bool { return !row.Settled() && !concernsDown(v, row) }) == 0
}

// concernsDown reports whether the row has a copy at a peer that is down, or wants one there.
func concernsDown(v health.View, row *partition.Row) bool {
	return slices.ContainsFunc(row.InSync, v.IsUnavailable) || slices.ContainsFunc(row.Target, v.IsUnavailable)
}

// ownPartSettled reports whether the node itself has the role in the row that it should have. It may be
// primary in place of a peer that is down.
func ownPartSettled(v health.View, row *partition.Row, id partition.NodeID) bool {
	if slices.Contains(row.Target, id) != slices.Contains(row.InSync, id) {
		return false
	}
	preferred := len(row.Target) > 0 && row.Target[0] == id
	isPrimary := row.Primary == id
	return preferred == isPrimary || isPrimary && len(row.Target) > 0 && v.IsUnavailable(row.Target[0])
}

// SettlingView returns m with the other nodes that are slow. Their replicas are not in sync for as long as that lasts,
// and no join, leave or start waits for them.
func (ms *Member) SettlingView(m *partition.Map) health.View {
	h := ms.Host()
	if h == nil || m == nil {
		return health.View{Map: m}
	}
	slow := h.DegradedNodes()
	maps.DeleteFunc(slow, func(id partition.NodeID, _ health.Reason) bool {
		p, _ := m.Peer(id)
		return id == ms.Record.Node || p.State != partition.Active || p.Importing
	})
	return health.View{Map: m, Unhealthy: slow}
}

// WaitUntilSettled returns the first map in which this node has its share of the replicas.
func (ms *Member) WaitUntilSettled(ctx context.Context) (*partition.Map, error) {
	for {
		// No change of the map says that a node has become slow.
		var viewChanged <-chan struct{} = ms.hasCopies
		if h := ms.Host(); h != nil {
			viewChanged = h.DegradedChanged()
		}
		waiting, cancel := notify.Until(ctx, viewChanged)
		m, err := ms.Raft.WaitFor(waiting, func(m *partition.Map) bool { return SettledFor(ms.SettlingView(m), ms.Record.Node) })
		cancel()
		if err == nil || ctx.Err() != nil || errors.Is(err, fsm.ErrClosed) {
			return m, err
		}
	}
}

// IsCaughtUp reports whether all copies that the node should have were in sync, at some time since its start.
func (ms *Member) IsCaughtUp() bool {
	if ms.caughtUp.Load() {
		return true
	}
	// A map from before this start says nothing, because the node may have no copies there.
	if m := ms.UsedMap(); m != nil && m.IsUpIn(ms.Record.Node, ms.Record.Incarnation) && SettledFor(ms.SettlingView(m), ms.Record.Node) {
		ms.caughtUp.Store(true)
	}
	return ms.caughtUp.Load()
}

// othersTimeout is how long a join or leave whose own part is done waits for the other nodes.
const othersTimeout = 10 * time.Second

// WaitForOthers waits, for othersTimeout at most, until these peers of a cluster use a map of that version or
// a later one, in which everything is in place. If this node is in the cluster, it counts, too. After that,
// every node that the user asks shows the whole change.
func (ms *Member) WaitForOthers(ctx context.Context, cluster partition.ClusterID, peers []partition.Peer, version partition.Version) {
	ctx, cancel := context.WithTimeout(ctx, othersTimeout)
	defer cancel()
	for !ms.othersSettled(ctx, cluster, peers, version) && clock.SleepWithJitter(ctx, lookPause) == nil {
	}
}

// othersSettled asks the peers once. Peers that do not answer do not count.
func (ms *Member) othersSettled(ctx context.Context, cluster partition.ClusterID, peers []partition.Peer, version partition.Version) bool {
	if ms.Record.Cluster == cluster && !settledSince(ms.SettlingView(ms.UsedMap()), version) {
		return false
	}
	for _, p := range peers {
		info, err := ms.JoinRPC.Info(ctx, p.Address, joinrpc.Request{})
		if err == nil && info.Cluster == cluster && (info.Version < version || !info.Settled) {
			return false
		}
	}
	return true
}
