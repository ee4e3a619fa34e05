package node

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"pipelinedht/cmd/internal/english"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/transport"
)

// ErrOldCluster is why a node cannot take part in a running cluster below partition.OldestLevel. It names the first and the
// last release of that level.
var ErrOldCluster = errors.New("this release cannot share a cluster with releases before 0.31.0, so run the cluster's release on this node for now; " +
	"then either upgrade the nodes to 0.31.0 first, one at a time, " +
	"or, if all nodes have data directories, stop them all and start this release on the same directories")

// checkOldPeersStopped fails if the data directory belongs to a cluster below partition.OldestLevel, and a peer still runs
// an earlier release. It writes nothing, so that release can start on the directory again.
//
// Safety does not depend on this check, which misses unreachable peers: see feature_level.go in package member.
func (n *Node) checkOldPeersStopped(ctx context.Context) error {
	if n.cfg.DataDir == "" {
		return nil
	}

	generations, _ := datadir.RaftGenerations(n.cfg.DataDir) // openStore reports an unreadable directory
	for _, g := range generations {
		m := fsm.StoredMap(datadir.RaftDir(n.cfg.DataDir, g))
		if m == nil || m.Level >= n.cfg.Level.Oldest() {
			continue
		}
		if running := n.runningOldPeers(ctx, m); len(running) > 0 {
			names := english.List(running, func(p partition.Peer) string { return p.Name + " (" + p.Address + ")" })
			return fmt.Errorf("this node's data has feature level %d, and an earlier release still runs on %s; the data directory is unchanged; %w",
				m.Level, names, ErrOldCluster)
		}
	}
	return nil
}

// runningOldPeers returns the peers of m that respond with an earlier release. It calls them under a random identity, because
// this start of the node has no incarnation yet.
func (n *Node) runningOldPeers(ctx context.Context, m *partition.Map) []partition.Peer {
	net := transport.New(transport.Config{
		Self:        transport.Identity{Cluster: partition.ClusterID(randomID()), Node: partition.NodeID(randomID()), Address: "upgrade:0"},
		Credentials: n.security.Credentials, Dial: n.cfg.Dial, Label: n.cfg.ClusterLabel,
		Resolve: func(partition.NodeID) (string, partition.Incarnation, bool) { return "", 0, false },
	})
	defer net.Close()

	var addresses []string
	for _, p := range m.Peers {
		addresses = append(addresses, p.Address)
	}
	results := (&joinrpc.Client{Net: net, Log: n.log}).InfoAll(ctx, addresses, joinrpc.Request{})
	return slices.DeleteFunc(slices.Clone(m.Peers), func(p partition.Peer) bool {
		info := results[p.Address].Info
		return info == nil || info.Cluster != m.Cluster || info.Level >= n.cfg.Level
	})
}

// checkLevelOf refuses to join a cluster that runs below partition.OldestLevel. Its level is the lowest of its peers, unless a
// node of this release has raised it.
func (c Config) checkLevelOf(info *joinrpc.Info) error {
	old := slices.DeleteFunc(slices.Clone(info.Peers), func(p partition.Peer) bool { return p.Level >= c.Level.Oldest() })
	if info.Level >= c.Level || len(old) == 0 {
		return nil
	}
	slices.SortFunc(old, func(a, b partition.Peer) int { return strings.Compare(a.Name, b.Name) })
	return fmt.Errorf("the cluster of %s has an old release on %s; %w",
		info.Name, english.List(old, func(p partition.Peer) string { return p.Name }), ErrOldCluster)
}
