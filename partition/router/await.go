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

// jitterPerWaiter is the time by which the pause before a new primary is asked grows with each client that waits
// on this node. Example: 10,000 waiting clients ask the new primary within half a second. If all asked at the
// same time, its beacons would be late.
const jitterPerWaiter = 50 * time.Microsecond

// Await returns nil once a key is in the state that w describes, or was a moment ago, whichever node is its
// primary. Errors: the error of ctx; partition.ErrUnavailable if no node can serve the key now.
func (r *Router) Await(ctx context.Context, w *partition.Wait) error {
	defer r.awaiters.Add(-1)
	r.awaiters.Add(1)
	retry := r.newRetrier(ctx)
	for {
		routes, err := retry.routes()
		if err != nil {
			return err
		}
		p := routes.Of(w.Key)
		if term := routes.Table[p].Term; term != w.Term {
			w.Place, w.Term = 0, term
		}
		start := time.Now()
		err = r.call(retry.Caller, routes, p, &rpc.Await{Wait: w})
		if err == nil || ctx.Err() != nil {
			return err
		}
		if time.Since(start) > maxBackoff && !errors.Is(err, wire.ErrNotSent) {
			retry = r.newRetrier(ctx) // it has waited at the primary, so this attempt has not failed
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
