package node

import (
	"context"
	"fmt"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// Peers returns the names of all peers: this node's own first, the others sorted.
func (n *Node) Peers() []string {
	names := []string{n.cfg.Name}
	m := n.membership().Raft.Map()
	if m == nil {
		return names
	}
	for _, p := range m.Peers {
		if p.Name != n.cfg.Name {
			names = append(names, p.Name)
		}
	}
	slices.Sort(names[1:])
	return slices.Compact(names) // a peer that is gone may have the name of its successor
}

// Ring returns the partition map as shown to clients, or nil before there is one.
func (n *Node) Ring() *partition.Map { return renderMap(n.membership().Quorum.View()) }

// renderMap returns the map with the view's unhealthy peers shown as down. The cluster has not agreed on that, so the
// result is only for display: nothing may be decided by it.
func renderMap(v health.View) *partition.Map {
	if v.Map == nil || len(v.Unhealthy) == 0 {
		return v.Map
	}
	shown := *v.Map
	shown.Peers = slices.Clone(shown.Peers)
	for i := range shown.Peers {
		switch p := &shown.Peers[i]; {
		case v.Unhealthy[p.ID] == health.OK:
		case p.State == partition.Leaving:
			p.Silent = true
		case p.State == partition.Active:
			p.State = partition.Down
		}
	}
	return &shown
}

// AwaitRing returns Ring as soon as there is one. It waits as long as requests for keys do.
func (n *Node) AwaitRing(ctx context.Context) (*partition.Map, error) {
	if m := n.Ring(); m != nil {
		return m, nil
	}
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	ctx, cancel = n.changes.whileQuorum(ctx)
	defer cancel()
	m, err := n.membership().Raft.WaitFor(ctx, func(*partition.Map) bool { return true })
	if err != nil {
		return nil, fmt.Errorf("%w: this node has no partition map yet: %w", partition.ErrUnavailable, context.Cause(ctx))
	}
	return m, nil
}

// Raft returns what /dht/raft shows.
func (n *Node) Raft() any { return n.membership().Raft.Status() }
