package host

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/notify"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/txn"
)

// finisher finishes the transactions that have left intents at this node's primaries, because their coordinators have
// died or given up.
type finisher struct {
	finish   func(context.Context, txn.Attempt, [][]byte) (finished bool, err error) // router.Router.Finish
	overdue  *queue[[]replica.OverdueIntent]                                         // filled by Host.tick
	logger   *slog.Logger
	active   sync.Map     // the IDs of the attempts that are being finished
	finished atomic.Int64 // attempts since Open
}

// run gives each attempt a goroutine, so that one whose decision is out of reach delays no other. Limits.Requests of the
// coordinators bounds their number.
func (s *finisher) run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()

	for all := range s.overdue.all(ctx) {
		for _, o := range all {
			_, isActive := s.active.LoadOrStore(o.Attempt.ID, true)
			if isActive {
				continue
			}

			running.Go(func() {
				defer s.active.Delete(o.Attempt.ID)
				if finished, err := s.finish(ctx, o.Attempt, o.Keys); finished {
					s.finished.Add(1)
				} else if err != nil {
					s.logger.Debug("cannot finish a transaction: trying again", "decided_in", o.Attempt.Home, "error", err)
				}
			})
		}
	}
}

// AwaitNoIntents waits until no partition has an intent, or ctx is done. It is for a standalone node that admits no
// requests, and whose records are about to be read without the protocol.
func (h *Host) AwaitNoIntents(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, h.cfg.Timeout)
	defer cancel()
	routes, _ := h.router.WaitFor(ctx, func(routes *router.Routes) bool { return routes.Up })
	for routes.Up && routes.Level >= partition.TxnLevel && !hasNoIntents(h.router.OldestIntents(ctx)) && ctx.Err() == nil {
		notify.Sleep(ctx, 10*time.Millisecond)
	}
	return ctx.Err()
}

func hasNoIntents(oldest []partition.Time) bool {
	for _, deadline := range oldest {
		if deadline != replica.NoIntent {
			return false
		}
	}
	return true
}
