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

// spreadWaits is the time by which the pause before a new primary is asked grows with each client that waits
// on this node. Example: 10,000 waiting clients ask the new primary within half a second. If all asked at the
// same time, its beacons would be late.
const spreadWaits = 50 * time.Microsecond

// Await returns nil once a key is in the state that w describes, or was a moment ago, whichever node is its
// primary. Errors: the error of ctx; partition.ErrUnavailable if no node can serve the key now.
func (r *Router) Await(ctx context.Context, w *partition.Wait) error {
	defer r.awaiting.Add(-1)
	r.awaiting.Add(1)
	t := r.newRetrier(ctx)
	for {
		at, err := t.routes()
		if err != nil {
			return err
		}
		p := at.Of(w.Key)
		if term := at.Table[p].Term; term != w.Term {
			w.Place, w.Term = 0, term
		}
		begun := time.Now()
		err = r.ask(t.Caller, at, p, &rpc.Await{Wait: w})
		if err == nil || ctx.Err() != nil {
			return err
		}
		if time.Since(begun) > maxPause && !errors.Is(err, wire.ErrNotSent) {
			t = r.newRetrier(ctx) // it has waited at the primary, so this attempt has not failed
		}
		if !t.again(at, p, err) {
			return t.failure(partition.ErrUnavailable)
		}
		spread := time.NewTimer(time.Duration(rand.Int64N(r.awaiting.Load() * int64(spreadWaits))))
		select {
		case <-spread.C:
		case <-ctx.Done():
		}
	}
}
