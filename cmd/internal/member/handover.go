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
func (ms *Member) HandOver(ctx context.Context) {
	if h := ms.Host(); h != nil {
		begun := time.Now()
		led, cancel := ms.whileLed(ctx)
		defer cancel()
		if err := h.Withdraw(led); err != nil {
			ms.Log.Warn("stopping before all partitions were handed over", "error", err)
		} else {
			ms.Log.Info("partitions handed over", "took", time.Since(begun).Round(time.Millisecond))
		}
	}
	ctx, cancel := context.WithTimeout(ctx, raftStopTimeout)
	defer cancel()
	if err := ms.Raft.Withdraw(ctx); err != nil {
		ms.Log.Info("stopping without a new Raft leader", "error", err)
	}
}

// whileLed returns a context that ends with ctx, and also when the cluster has had no leader for
// raftStopTimeout. No role changes hands then. Example: most voters have stopped before this node.
func (ms *Member) whileLed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	ms.wg.Go(func() {
		defer cancel()
		for ms.Quorum.awaitLeaderLoss(ctx) == nil && ms.Quorum.awaitLeader(ctx, raftStopTimeout) == nil {
		}
	})
	return ctx, cancel
}
