package router

import (
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// Pauses between the attempts at one operation. The next one is twice as long. A newer map ends them early.
const (
	minBackoff = 5 * time.Millisecond
	maxBackoff = 100 * time.Millisecond
)

// retrier decides when to try one operation again, and when to give it up.
type retrier struct {
	rpc.Caller
	r        *Router
	backoff  Backoff
	lastErr  error // of the latest attempt
	unserved error // why no other attempt makes sense; see Config.WhyUnserved
	hadOldID bool  // an attempt was refused with partition.ErrOldID
}

func (r *Router) newRetrier(ctx context.Context) retrier {
	return retrier{r: r, Caller: rpc.NewCaller(ctx)}
}

// routes returns the newest routes. It waits until the map shows that this node is up.
func (t *retrier) routes() (*Routes, error) {
	if routes := t.r.routes.Load(); routes.Up {
		return routes, nil
	}
	ctx, cancel := t.Within(t.r.cfg.Timeout)
	defer cancel()
	routes, up := t.r.WaitFor(ctx, func(routes *Routes) bool { return routes.Up })
	switch {
	case up:
		return routes, nil
	case t.r.ctx.Err() != nil:
		return nil, fmt.Errorf("%w: the node stops", partition.ErrUnavailable)
	}
	return nil, fmt.Errorf("%w: the partition map does not show this node yet", partition.ErrUnavailable)
}

// shouldRetry reports whether to try once more after an attempt with the map in at ended with err. Before that it
// waits for a newer map, or for a short pause.
func (t *retrier) shouldRetry(routes *Routes, p partition.ID, err error) bool {
	t.lastErr = err
	if errors.Is(err, partition.ErrOldID) && !t.hadOldID {
		t.hadOldID = true // the next attempt has a new ID, and nothing else was wrong
		return true
	}
	if t.unserved = t.r.cfg.WhyUnserved(p, time.Since(t.Begun)); t.unserved != nil {
		return false
	}
	ctx, cancel := t.Within(t.r.cfg.Timeout)
	defer cancel()
	return t.backoff.Wait(ctx, routes.next) && t.r.ctx.Err() == nil
}

// finalError returns the error of an operation that is given up. It says what is known of the operation
// (verdict), and why the latest attempt failed. It wraps only verdict, because the latest error may promise
// more than is known of earlier attempts.
func (t *retrier) finalError(kind error) error {
	switch {
	case t.unserved != nil:
		return fmt.Errorf("%w: %w", kind, t.unserved)
	case t.lastErr == nil:
		return kind
	case errors.Is(t.lastErr, kind):
		return t.lastErr
	}
	return fmt.Errorf("%w; at last: %v", kind, t.lastErr)
}

// Backoff is a pause that doubles from 5 to 100 ms. The zero value is ready to use.
type Backoff struct{ last time.Duration }

// Wait waits until the pause is over or early is closed. False: ctx ended before.
func (b *Backoff) Wait(ctx context.Context, wake <-chan struct{}) bool {
	b.last = min(max(2*b.last, minBackoff), maxBackoff)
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
