package member

import (
	"context"
	"errors"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/partition"
)

// LatestTime returns the latest time that another node of the cluster has; 0 if there is none. all reports
// whether every node that runs has answered and knows the time. A node that has just started may still count
// as down.
func (ms *Member) LatestTime(ctx context.Context) (latest partition.Stamp, all bool) {
	peers := ms.Peers.Others()
	var addresses []string
	for _, p := range peers {
		addresses = append(addresses, p.Address)
	}
	heard := ms.JoinRPC.InfoAll(ctx, addresses, joinrpc.Request{})
	for _, p := range peers {
		h := heard[p.Address]
		switch {
		case errors.Is(h.Err, joinrpc.ErrNoInfo), h.Err != nil && p.State == partition.Active, h.Err == nil && h.Info.AwaitingClock:
			return 0, false
		case h.Err == nil && h.Info.Cluster == ms.Record.Cluster:
			latest = max(latest, h.Info.Stamp)
		}
	}
	return latest, true
}
