package node

import (
	"context"
	"math"
	"slices"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/cmd/internal/shell"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// How a cluster is bootstrapped.
//
// A node with an empty store creates a cluster of one at once (loadState, newCluster), but discovery keeps clients
// out of it. To bootstrap is to decide that no other cluster exists, and to serve that one. The other nodes then
// join it. discovery.run decides, and discovery.bootstrap acts.
//
// # Which node bootstraps
//
// All nodes may start at once, and exactly one of them must bootstrap. Each node defers to its seed, the first
// contact of its --join. If that is a name with several addresses, the seed is the lowest one that responds. A node
// that is its own seed bootstraps. If the seeds form a cycle, the node with the lowest cluster ID does:
//
//	n1 --join n1,n2,n3    n2 --join n1,n2,n3    n3 --join n1,n2,n3      n1 bootstraps
//	n1 --join n2,n3       n2 --join n1,n3       n3 --join n1,n2         n1 or n2 bootstraps
//	n1 --join n1,n2,n3    n2 --join n2,n1,n3    n3 --join n3,n1,n2      any of them, but only one
//
// A listed node that has keys, such as a single node that grows into a cluster, is its own seed, and goes before the empty
// nodes. An empty node would call those keys missing until their import.
//
// # When it must not
//
// A node without a data directory forgets its cluster when it restarts. If that cluster is still running, the node
// must join it, even if it is its own seed. It learns of the cluster in two ways:
//
//   - Its former peers have it in their map, and connect to it several times a second (discovery_rejoin.go).
//   - If a leave or a forget has removed it from the map, the others still have it in their --join, and invite it
//     (discovery_cluster_merge.go).
//
// So a node with --join bootstraps only after bootstrapDelay without any sign of a cluster. Its peers may also be down
// or cut off, so every --join address must have responded that it knows of no cluster (Founders.blocker).
//
// That also holds for a node with keys, because its disk may be an image from before its cluster grew. Only a node that has
// already served its own cluster on purpose waits for no address (skipsFounderWait). If all addresses respond to its first
// poll, it also skips bootstrapDelay.

// bootstrap lets the node serve its own cluster. Discovery keeps looking for an older cluster to merge into.
func (d *discovery) bootstrap(ctx context.Context) {
	if d.life().is(searchBootstrapped) {
		return
	}

	// Without --join, do not take the lock for membership changes. A join may hold it for a long time, while clients
	// would wait.
	if !d.hasJoinFlag() {
		d.node.gate.apply(bootstrapped, nil)
		return
	}

	err := d.node.changes.run(ctx, func(context.Context, context.Context) error {
		if d.life().is(searchDone) { // a join or leave has held the lock first
			return nil
		}
		d.node.gate.apply(bootstrapped, nil)
		return d.node.onBootstrap()
	})
	if err != nil {
		d.node.log.Debug("cannot bootstrap a cluster", "error", err)
	}
}

// recordBootstrap durably records that the node now serves its own single-node cluster. A node that has retired keeps
// rejecting requests, because the clients of its former cluster may still reach it.
func (n *Node) recordBootstrap() error {
	if n.life().is(standingRetired) {
		return nil
	}

	if s := n.state.Get(); s.Founded != s.Membership.Cluster {
		if err := n.state.Update(func(s *datadir.State) { s.Founded = s.Membership.Cluster }); err != nil {
			return err
		}
	}
	return n.departed.clear()
}

// foundsWithKeys reports whether this node is one of its own --join contacts, and has accepted writes in a cluster that
// it has created itself. The keys of a node that has left a cluster are stale, and do not count.
func (d *discovery) foundsWithKeys(mbr *member.Member, contacts [][]string, results map[string]joinrpc.InfoResult) bool {
	isSelf := func(address string) bool {
		return results[address].Err == nil && results[address].Info.Node == mbr.Record.Node
	}
	if !d.life().is(claimable) || !slices.ContainsFunc(slices.Concat(contacts...), isSelf) {
		return false
	}
	replicas, _ := d.node.store.Replicas(mbr.Record.Generation) // the replicas' own start reports the error
	return slices.ContainsFunc(replicas, func(r storage.Replica) bool { return r.Position.Last.Seq > 0 })
}

// bootstrapBlocker returns why this node must wait for its seed (its first --join contact) to bootstrap, or nothing if it
// may bootstrap itself. It also records the seed. Contacts that have left their cluster never bootstrap, and are
// skipped.
func (d *discovery) bootstrapBlocker(
	ctx context.Context, mbr *member.Member, contacts [][]string, results map[string]joinrpc.InfoResult,
) remedy.Advice {
	hasLeft := func(address string) bool { return results[address].Err == nil && results[address].Info.Left }
	at := slices.IndexFunc(contacts, func(list []string) bool { return !slices.ContainsFunc(list, hasLeft) })
	if at < 0 {
		return remedy.Advice{}
	}

	seeds := contacts[at]
	i := slices.IndexFunc(seeds, func(address string) bool { return results[address].Err == nil })
	if i < 0 && d.node.state().IsRecovered() { // after a recovery the seed may be gone for good
		d.update(func(st *discoveryStatus) { st.seed, st.bootstraps = d.node.address, true })
		return remedy.Advice{}
	}
	if i < 0 {
		return remedy.Advisef("this node waits for the node at %s, which does not respond; %s; only if it is gone for good, %s",
			d.node.cfg.Join[at].Address, remedy.Start.As("start that node"), remedy.Inspect.As("restart the other nodes without it in --join"))
	}

	info := results[seeds[i]].Info
	bootstraps := info.Node == mbr.Record.Node || winsCycle(ctx, mbr, info)
	d.update(func(st *discoveryStatus) { st.seed, st.bootstraps = seeds[i], bootstraps })
	if bootstraps {
		return remedy.Advice{}
	}
	return remedy.Advisef("this node waits for %s at %s, which has no cluster yet; for the reason, run: dht ready --addr %s",
		info.Name, seeds[i], shell.Quote(seeds[i]))
}

// bootstrapTimestamp returns the first timestamp of a new cluster that starts with data from a former cluster. highest
// is the former cluster's highest known timestamp.
//
// If the clocks are behind highest, both clusters would count up from it, by one for each write. Two different values
// of a key could then get the same version, and a later join would treat them as identical. To make that unlikely, the
// new cluster skips ahead by a random time of up to a second.
func bootstrapTimestamp(highest partition.Timestamp, now time.Time) partition.Timestamp {
	if current := partition.Timestamp(now.UnixMicro()); current > highest {
		return current
	}
	return highest + 1 + partition.Timestamp(randomID()%uint64(time.Second/time.Microsecond))
}

// standaloneState returns the node's state in a new single-node cluster, after a leave or a recovery. The arguments are
// the former cluster's last known settings, highest timestamp and ring version. An unfinished merge continues into the
// new cluster.
func standaloneState(s datadir.State, c *clock.Clock, settings partition.Settings, highest partition.Timestamp, version partition.RingVersion) datadir.State {
	b := member.Bootstrap{Timestamp: bootstrapTimestamp(highest, c.Now()), Left: true, Version: version, Node: s.Membership.Node}
	s.Leave, s.Join = nil, nil
	s.LastGeneration++

	if s.Merge != nil {
		merge := *s.Merge
		merge.Announced = false
		s.Merge = &merge
		b.HalfMerged = merge.Cluster
	}

	s.Membership = newCluster(c, s.LastGeneration, settings, b)
	return s
}

// newCluster returns the membership record for a new cluster of one.
func newCluster(c *clock.Clock, g storage.Generation, s partition.Settings, b member.Bootstrap) member.Record {
	return member.Record{
		Generation:  g,
		Node:        partition.NodeID(randomID()),
		Cluster:     newClusterID(c),
		Incarnation: 1,
		Settings:    s,
		Bootstrap:   &b,
	}
}

// newClusterID returns an ID with the creation time in its high bits. When two clusters merge, the lower ID survives,
// so this favours the older cluster, which has more to lose.
func newClusterID(c *clock.Clock) partition.ClusterID {
	createdAt := uint64(c.Now().Unix())
	if !c.IsKnown() { // with an untrusted clock, the cluster must not look like the oldest
		createdAt = math.MaxUint32
	}
	return partition.ClusterID(createdAt<<32 | randomID()>>32)
}
