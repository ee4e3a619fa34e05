package router

import (
	"context"
	"errors"
	"strings"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/latency"
)

// This file records the router's waits in a request's latency.Trace.

// minTracedCall is the shortest call that is recorded, so that fast calls avoid the cost.
const minTracedCall = 10 * time.Millisecond

// traceCall records a call to the primary of p that ends now.
func (r *Router) traceCall(ctx context.Context, routes *Routes, p partition.ID, start time.Time) {
	if time.Since(start) < minTracedCall {
		return
	}

	cause := latency.Cause{What: "a response of the primary", Primary: routes.primaryName(p), Stage: latency.InCall}
	if routes.Rows[p].Primary == r.cfg.Self {
		cause.What = "the CPU or disk reads of the primary"
	}
	latency.Record(ctx, cause, start)
}

// traceRemote records the waits that the primary of p has sent with its response.
func traceRemote(ctx context.Context, routes *Routes, p partition.ID, waits []latency.Wait) {
	for _, w := range waits {
		cause := latency.Cause{What: w.What, Primary: routes.primaryName(p), Stage: latency.AtPrimary}
		latency.Record(ctx, cause, time.Now().Add(-w.Took))
	}
}

// retryCause describes the wait that follows an attempt that failed with err.
func retryCause(routes *Routes, p partition.ID, err error) latency.Cause {
	cause := latency.Cause{What: "a failover, or a connection to the primary", Primary: routes.primaryName(p)}
	switch {
	case errors.Is(err, partition.ErrLocked):
		cause.What = latency.Lock
	case errors.Is(err, partition.ErrUnavailable):
		beforeKey, _, _ := strings.Cut(partition.Reason(err), `"`) // drop the key, which errors put in quotes
		cause.What = "a retry: " + beforeKey
	}
	return cause
}
