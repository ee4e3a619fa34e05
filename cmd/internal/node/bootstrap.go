package node

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/storage"
)

// bootstrap makes the node serve its own cluster, unless it hears of an older one.
func (d *discovery) bootstrap(ctx context.Context) {
	if d.status().state == stateBootstrapped && d.notReadyReason() == "" {
		return
	}
	if !d.hasJoinFlag() { // clients must not wait for the token, which a join may have for long
		d.update(func(st *discoveryStatus) {
			if st.state != stateDone {
				st.state, st.reason = stateBootstrapped, ""
			}
		})
		return
	}
	err := d.node.changes.run(ctx, func(context.Context, context.Context) error {
		if d.status().state != stateDone {
			d.enterState(stateBootstrapped)
		}
		return d.node.clearDeparted()
	})
	if err != nil {
		d.node.log.Debug("bootstrap a cluster", "error", err)
	}
}

// bootstrapBlocker returns why this node must not begin a cluster; "" if it may. It must not if another node is
// asked first. Nodes that were told to leave begin none.
func (d *discovery) bootstrapBlocker(ctx context.Context, mbr *member.Member, contacts [][]string, results map[string]joinrpc.InfoResult) string {
	hasLeft := func(address string) bool { return results[address].Err == nil && results[address].Info.Left }
	at := slices.IndexFunc(contacts, func(list []string) bool { return !slices.ContainsFunc(list, hasLeft) })
	if at < 0 {
		return ""
	}
	seeds := contacts[at]
	i := slices.IndexFunc(seeds, func(address string) bool { return results[address].Err == nil })
	if i < 0 && d.node.state().isRecovered() { // the node that is asked first may be lost for ever
		d.update(func(st *discoveryStatus) { st.seed, st.bootstraps = d.node.address, true })
		return ""
	}
	if i < 0 {
		return fmt.Sprintf("this node waits for the node at %s, which does not answer", d.node.cfg.Join[at].Address)
	}
	info := results[seeds[i]].Info
	bootstraps := info.Node == mbr.Record.Node || winsCycle(ctx, mbr, info)
	d.update(func(st *discoveryStatus) { st.seed, st.bootstraps = seeds[i], bootstraps })
	if bootstraps {
		return ""
	}
	return fmt.Sprintf("this node waits for %s at %s, which has no cluster yet", info.Name, seeds[i])
}

// bootstrapStamp returns the bootstrap.Stamp of a cluster that begins with data of another one. highest is the
// highest known stamp of the other one.
//
// Where clocks are behind it, both clusters go on from there, one more for each write. Two values of a key
// could then have the same version, and a join would take them for one. So the new cluster begins up to a
// second later. Where clocks are right, they keep the versions apart, and nothing is added.
func bootstrapStamp(highest partition.Stamp, now time.Time) partition.Stamp {
	if current := partition.Stamp(now.UnixMicro()); current > highest {
		return current
	}
	return highest + 1 + partition.Stamp(randomID()%uint64(time.Second/time.Microsecond))
}

// standalone returns the state of the same node in a new cluster of its own, which begins now, by c. settings,
// highest and version are the last ones that are known of the former cluster. An import that is under way ends
// there.
func (s state) standalone(c *clock.Clock, settings partition.Settings, highest partition.Stamp, version partition.Version) state {
	b := member.Bootstrap{Stamp: bootstrapStamp(highest, c.Now()), Left: true, Version: version, Node: s.Membership.Node}
	s.Leave, s.Join = nil, nil
	s.LastGeneration++
	if s.Import != nil {
		imports := *s.Import
		imports.Announced = false
		s.Import = &imports
		b.HalfImported = imports.Cluster
	}
	s.Membership = newCluster(c, s.LastGeneration, settings, b)
	return s
}

// newCluster returns the record of a membership that begins with a cluster of its own.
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

// newClusterID returns the id of a cluster that begins now. Where two clusters have to become one, the
// cluster with the lower id stays. So it begins with the time, because the older one has more to lose.
func newClusterID(c *clock.Clock) partition.ClusterID {
	createdAt := uint64(c.Now().Unix())
	if !c.IsKnown() { // this cluster must not be taken for the oldest
		createdAt = math.MaxUint32
	}
	return partition.ClusterID(createdAt<<32 | randomID()>>32)
}
