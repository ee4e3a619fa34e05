package member

import (
	"context"
	"time"
)

// raftStopTimeout bounds how long a node that stops waits for a leader of Raft, or for a successor as leader.
// An election takes less.
const raftStopTimeout = 3 * time.Second

// HandOver lets the other nodes go on without a pause when this one stops. First other copies become primary,
// then this node leaves the in-sync sets, and then another node leads Raft. If there are only two voters,
// this one gives up its vote.
func (mb *Member) HandOver(ctx context.Context) {
	if h := mb.Host(); h != nil {
		start := time.Now()
		leaderCtx, cancel := mb.whileLeaderKnown(ctx)
		defer cancel()
		if err := h.Withdraw(leaderCtx); err != nil {
			mb.Log.Warn("stopping before all partitions were handed over", "error", err)
		} else {
			mb.Log.Info("partitions handed over", "took", time.Since(start).Round(time.Millisecond))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, raftStopTimeout)
	defer cancel()
	if err := mb.Raft.Withdraw(ctx); err != nil {
		mb.Log.Info("stopping without a new Raft leader", "error", err)
	}
}

// whileLeaderKnown returns a context that ends with ctx, and also when the cluster has had no leader for
// raftStopTimeout. No role changes hands then. Example: most voters have stopped before this node.
func (mb *Member) whileLeaderKnown(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	mb.wg.Go(func() {
		defer cancel()
		for mb.Quorum.awaitLeaderLoss(ctx) == nil && mb.Quorum.awaitLeader(ctx, raftStopTimeout) == nil {
		}
	})
	return ctx, cancel
}
