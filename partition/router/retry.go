package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/latency"
	"pipelinedht/partition/rpc"
)

// Bounds of the exponential backoff between attempts. A new partition map ends the wait early.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
	// maxLargeBackoff is for a request with a large value, which each attempt sends again.
	maxLargeBackoff = time.Second
)

// retrier decides when to retry one operation, and when to give up.
type retrier struct {
	rpc.Caller
	r        *Router
	backoff  Backoff
	lastErr  error // error of the latest attempt
	stopErr  error // reason for stopping before the timeout: from Config.UnservedErr, or admission.ErrShed
	hadOldID bool  // an attempt was rejected with partition.ErrOldID
}

func (r *Router) newRetrier(ctx context.Context) retrier {
	return retrier{r: r, Caller: rpc.NewCaller(ctx)}
}

// routes returns the latest Routes, after waiting until the map shows this node as up.
func (rt *retrier) routes() (*Routes, error) {
	routes := rt.r.routes.Load()
	if routes.Up {
		return routes, nil
	}

	ctx, cancel := rt.WithTimeout(rt.r.cfg.Timeout)
	defer cancel()
	defer latency.Record(ctx, latency.Cause{What: "the partition map"}, time.Now())
	routes, up := rt.r.WaitFor(ctx, func(routes *Routes) bool { return routes.Up })
	switch {
	case up:
		return routes, nil
	case rt.r.ctx.Err() != nil:
		return nil, fmt.Errorf("%w: the node is stopping", partition.ErrUnavailable)
	}
	return nil, fmt.Errorf("%w: the partition map does not show this node yet", partition.ErrUnavailable)
}

// shouldRetry reports whether to retry after an attempt based on routes has failed with err. Before it returns
// true, it waits for the backoff or a new map, whichever comes first.
func (rt *retrier) shouldRetry(routes *Routes, p partition.ID, err error) bool {
	rt.lastErr = err
	if errors.Is(err, partition.ErrOnlyReplicaCorrupt) {
		return false
	}
	if errors.Is(err, partition.ErrOldID) && !rt.hadOldID {
		rt.hadOldID = true // no backoff: all that the retry needs is a new ID
		return true
	}

	rt.stopErr = rt.r.cfg.UnservedErr(p, time.Since(rt.Start))
	if rt.stopErr != nil {
		return false
	}

	ctx, cancel := rt.WithTimeout(rt.r.cfg.Timeout)
	defer cancel()
	ctx, endWait := admission.Waiting(ctx)
	defer endWait()
	defer latency.Record(ctx, retryCause(routes, p, err), time.Now())

	if rt.backoff.Wait(ctx, routes.next) {
		return rt.r.ctx.Err() == nil
	}
	if errors.Is(context.Cause(ctx), admission.ErrShed) {
		rt.stopErr = fmt.Errorf("%w; last error: %v", admission.ErrShed, err)
	}
	return false
}

// adjustBackoffFor raises the backoff limit if value, which every attempt resends, is large.
func (rt *retrier) adjustBackoffFor(value []byte) {
	if len(value) > rpc.MaxBatchedValue {
		rt.backoff.limit = maxLargeBackoff
	}
}

// finalError returns the operation's error once retrying has ended. It wraps kind, which says whether the operation may
// have taken effect. The last attempt's error contributes only its text, because that error may claim "no effect"
// although an earlier attempt had one.
func (rt *retrier) finalError(kind error) error {
	switch {
	case rt.stopErr != nil:
		return fmt.Errorf("%w: %w", kind, rt.stopErr)
	case rt.lastErr == nil:
		return kind
	case errors.Is(rt.lastErr, kind):
		return rt.lastErr
	}
	return fmt.Errorf("%w; last error: %v", kind, rt.lastErr)
}

// Backoff is an exponential backoff from 5 to 100 ms. The zero value is ready to use.
type Backoff struct {
	last  time.Duration
	limit time.Duration // longest interval; 0 means maxBackoff
}

// Wait sleeps for the next interval, or until wake is closed. It returns false if ctx is done first.
func (b *Backoff) Wait(ctx context.Context, wake <-chan struct{}) bool {
	b.last = min(max(2*b.last, minBackoff), max(b.limit, maxBackoff))
	timer := time.NewTimer(b.last)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-wake:
	case <-timer.C:
	}
	return true
}
