package member

import (
	"context"
	"slices"
	"sync"
	"time"

	"pipelinedht/cmd/internal/clock"
	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/partition"
)

// pingInterval is about how often a missing peer is called. A node that has restarted empty waits a second for
// such a call, and then bootstraps a cluster of its own.
const pingInterval = 250 * time.Millisecond

// pingMissing calls the peers that may have restarted empty, until ctx ends. The call is all that matters: it
// tells the new process at that address which cluster counts on it.
//
// Heartbeats are not enough. They come only from Raft's leader and from primaries that share a partition with
// the peer, and they wait for a dial that hangs for seconds if the peer's machine was off. So these calls do
// not wait for each other.
func pingMissing(ctx context.Context, mb *Member) {
	var pings sync.WaitGroup
	defer pings.Wait()
	mayBeMissing := func() bool { return !mb.Quorum.hasLeader() || missingAddresses(mb) != nil }
	for mb.Raft.WaitUntil(ctx, mayBeMissing) == nil && clock.SleepWithJitter(ctx, pingInterval) == nil {
		if addresses := missingAddresses(mb); addresses != nil {
			pings.Go(func() { mb.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{Cluster: mb.Record.Cluster}) })
		}
	}
}

// missingAddresses returns where the peers are that are down. Without a leader the map does not show who is,
// so the voters call everybody. There are five of them at most, however large the cluster is.
func missingAddresses(mb *Member) (addresses []string) {
	_, hasLeader := mb.Raft.Leader()
	pingAll := !hasLeader && slices.Contains(mb.Raft.Status().Voters, mb.Record.Node)
	isDown := func(p partition.Peer) bool { return p.State == partition.Down || p.State == partition.Replaced }
	if m := mb.Raft.Map(); !pingAll && (m == nil || !slices.ContainsFunc(m.Peers, isDown)) {
		return nil
	}
	for _, p := range mb.Peers.Others() {
		if isDown(p) || pingAll && p.State == partition.Active {
			addresses = append(addresses, p.Address)
		}
	}
	return addresses
}
