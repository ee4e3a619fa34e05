package node

import (
	"context"
	"fmt"
	"slices"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/diagnosis"
	"pipelinedht/partition"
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
	return slices.Compact(names) // a leaving peer may share its name with its replacement
}

// Ring returns the partition map as shown to clients, or nil before there is one.
func (n *Node) Ring() *partition.Map { return diagnosis.RenderMap(n.membership().Quorum.View()) }

// AwaitRing is like Ring, but waits up to requestTimeout for the first partition map.
func (n *Node) AwaitRing(ctx context.Context) (*partition.Map, error) {
	if m := n.Ring(); m != nil {
		return m, nil
	}

	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	ctx, cancel = n.changes.whileQuorum(ctx)
	defer cancel()

	m, err := n.membership().Raft.WaitFor(ctx, func(*partition.Map) bool { return true })
	switch {
	case err != nil && n.membership().IsFenced():
		return nil, member.ErrFenced
	case err != nil:
		return nil, fmt.Errorf("%w: this node has no partition map yet: %w", partition.ErrUnavailable, err)
	}
	return m, nil
}

// Raft returns what /dht/raft shows.
func (n *Node) Raft() any { return n.membership().Raft.Status() }

// servedRing returns the partition map for clients, or nil while the node is looking for its cluster or has retired.
// Otherwise a client would learn the ID of the node's own single-node cluster, and expect that ID from then on.
func (n *Node) servedRing() *partition.Map {
	m := n.Ring()
	if m != nil && len(m.Peers) == 1 && n.life().is(searching|standingRetired) {
		return nil
	}
	return m
}
