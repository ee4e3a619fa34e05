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

// callInterval is about how often a missing peer is called. A node that has restarted empty waits a second for
// such a call, and then bootstraps a cluster of its own.
const callInterval = 250 * time.Millisecond

// callMissing calls the peers that may have restarted empty, until ctx ends. The call is all that matters: it
// tells the new process at that address which cluster counts on it.
//
// Heartbeats are not enough. They come only from Raft's leader and from primaries that share a partition with
// the peer, and they wait for a dial that hangs for seconds if the peer's machine was off. So these calls do
// not wait for each other.
func callMissing(ctx context.Context, ms *Member) {
	var calls sync.WaitGroup
	defer calls.Wait()
	mayBeMissing := func() bool { return !ms.Quorum.hasLeader() || missingAddresses(ms) != nil }
	for ms.Raft.WaitUntil(ctx, mayBeMissing) == nil && clock.SleepWithJitter(ctx, callInterval) == nil {
		if addresses := missingAddresses(ms); addresses != nil {
			calls.Go(func() { ms.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{Cluster: ms.Record.Cluster}) })
		}
	}
}

// missingAddresses returns where the peers are that are down. Without a leader the map does not show who is,
// so the voters call everybody. There are five of them at most, however large the cluster is.
func missingAddresses(ms *Member) (addresses []string) {
	_, led := ms.Raft.Leader()
	callsAll := !led && slices.Contains(ms.Raft.Status().Voters, ms.Record.Node)
	isDown := func(p partition.Peer) bool { return p.State == partition.Down || p.State == partition.Replaced }
	if m := ms.Raft.Map(); !callsAll && (m == nil || !slices.ContainsFunc(m.Peers, isDown)) {
		return nil
	}
	for _, p := range ms.Peers.Others() {
		if isDown(p) || callsAll && p.State == partition.Active {
			addresses = append(addresses, p.Address)
		}
	}
	return addresses
}
