package member

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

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

// CountMissing counts the copies that are still to be made at peers that answer.
func CountMissing(v health.View) (count int) {
	for i := range v.Map.Table {
		row := &v.Map.Table[i]
		for _, id := range row.Target {
			if !slices.Contains(row.InSync, id) && !v.IsUnavailable(id) && countLive(v, row) > 0 {
				count++
			}
		}
	}
	return count
}

// CountLacking counts the partitions that lack one in-sync copy at a peer that answers, two, and so on.
func CountLacking(v health.View) map[int]int {
	counts, wanted := make(map[int]int), v.Map.WantedCopies()
	for i := range v.Map.Table {
		if missing := wanted - countLive(v, &v.Map.Table[i]); missing > 0 {
			counts[missing]++
		}
	}
	return counts
}

// CountUnwritable counts the partitions that are served, but have too few copies in sync for writes.
func CountUnwritable(v health.View) int {
	return CountRows(v.Map, func(row *partition.Row) bool { return row.IsShort() && countLive(v, row) > 0 })
}

// CountRows counts the partitions whose row is as wanted.
func CountRows(m *partition.Map, isWanted func(*partition.Row) bool) (count int) {
	for i := range m.Table {
		if isWanted(&m.Table[i]) {
			count++
		}
	}
	return count
}

// countLive counts the in-sync copies at peers that answer.
func countLive(v health.View, row *partition.Row) (count int) {
	for _, id := range row.InSync {
		if !v.IsUnavailable(id) {
			count++
		}
	}
	return count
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

// seen is what this node has seen happen in its cluster. The map says how things are, but not since when.
type seen struct {
	mu    sync.Mutex
	peers []partition.Peer               // of the last map; nil: there was none
	down  map[partition.NodeID]time.Time // since when; without peers that were down before this node looked
}

// note compares a new map with the last one.
func (s *seen) note(m *partition.Map) {
	s.mu.Lock()
	defer s.mu.Unlock()
	before := partition.Map{Peers: s.peers}
	down := make(map[partition.NodeID]time.Time)
	for _, p := range m.Peers {
		since, known := s.down[p.ID]
		if _, old := before.Peer(p.ID); !known && old && !before.IsSilent(p.ID) {
			since, known = time.Now(), true
		}
		if known && m.IsSilent(p.ID) {
			down[p.ID] = since
		}
	}
	s.peers, s.down = m.Peers, down
}

func (s *seen) downFor() map[partition.NodeID]time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	all := make(map[partition.NodeID]time.Duration)
	for id, since := range s.down {
		all[id] = time.Since(since)
	}
	return all
}

// DownFor returns for how long peers have been down, as far as this node has seen it.
func (ms *Member) DownFor() map[partition.NodeID]time.Duration {
	down := ms.seen.downFor()
	if l := ms.Quorum.loss(); l != nil { // from then on the map does not show who went down
		for _, p := range l.silent {
			down[p.ID] = max(down[p.ID], time.Since(l.since))
		}
	}
	return down
}
