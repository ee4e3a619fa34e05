package member

import (
	"context"
	"time"
)

// raftStopTimeout limits how long a stopping node waits for a Raft leader, or for a successor as leader. An election
// takes less.
const raftStopTimeout = 3 * time.Second

// HandOver drains the node before it stops, so that the other nodes continue without a pause. It hands over its
// primaries, leaves the in-sync sets, and then hands over the Raft leadership. If there are only two voters, the node
// also gives up its vote.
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

// whileLeaderKnown returns a context that is also cancelled when there has been no leader for raftStopTimeout. No
// handover is possible then, as when a quorum of the voters has stopped before this node.
func (mb *Member) whileLeaderKnown(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	mb.wg.Go(func() {
		defer cancel()
		for mb.Quorum.awaitLeaderLoss(ctx) == nil && mb.Quorum.awaitLeader(ctx, raftStopTimeout) == nil {
		}
	})
	return ctx, cancel
}
