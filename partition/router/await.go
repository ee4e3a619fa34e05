package router

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/wire"
)

// jitterPerWaiter spreads out the retries of long polls after a failover. The maximum delay grows by this much per
// waiter on this node, so 10,000 waiters reach the new primary over half a second. If they arrived together, they would
// delay its heartbeats.
const jitterPerWaiter = 50 * time.Microsecond

// Await blocks until the key is, or just was, in the state that w describes. It follows the key from primary to
// primary. It fails with the error of ctx, or with partition.ErrUnavailable if no node can serve the key now.
func (r *Router) Await(ctx context.Context, w *partition.Wait) error {
	r.awaiters.Add(1)
	defer r.awaiters.Add(-1)

	retry := r.newRetrier(ctx)
	for {
		routes, err := retry.routes()
		if err != nil {
			return err
		}

		p := routes.PartitionOf(w.Key)
		term := routes.Rows[p].Term
		if term != w.Term {
			w.Place = 0
			w.Term = term
		}

		start := time.Now()
		err = r.call(retry.Caller, routes, p, &rpc.Await{Wait: w})
		if err == nil || ctx.Err() != nil {
			return err
		}

		if time.Since(start) > maxBackoff && !errors.Is(err, wire.ErrNotSent) {
			retry = r.newRetrier(ctx) // the time spent waiting at the primary does not count towards the timeout
		}
		if !retry.shouldRetry(routes, p, err) {
			return retry.finalError(partition.ErrUnavailable)
		}

		jitter := time.NewTimer(time.Duration(rand.Int64N(r.awaiters.Load() * int64(jitterPerWaiter))))
		select {
		case <-jitter.C:
		case <-ctx.Done():
		}
	}
}
