package member

import (
	"context"
	"encoding/json"
	"slices"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/health"
)

// FetchReports requests the status reports of all other peers that are up. For peers that are down, it returns the
// longest downtime that any node has observed.
func (mb *Member) FetchReports(ctx context.Context, v health.View) (
	reports map[partition.NodeID]*status.NodeReport, down map[partition.NodeID]time.Duration) {
	others := slices.DeleteFunc(mb.Peers.Locate(v.Map.Peers), func(p partition.Peer) bool {
		return p.ID == mb.Record.Node || v.IsUnavailable(p.ID)
	})

	reports = make(map[partition.NodeID]*status.NodeReport)
	down = mb.DownFor()
	for _, info := range mb.JoinRPC.Reports(ctx, v.Map, others) {
		r := new(status.NodeReport)
		if json.Unmarshal(info.Report, r) == nil {
			reports[info.Node] = r
		}
		for id, d := range info.DownFor {
			down[id] = max(down[id], d)
		}
	}
	return reports, down
}
