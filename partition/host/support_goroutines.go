package host

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"
)

// every returns a loop that calls f once an interval, until ctx is done. The first call follows the first interval.
func every(interval time.Duration, f func(context.Context)) func(context.Context) {
	return func(ctx context.Context) {
		ticker := time.NewTicker(interval)
		defer ticker.Stop()

		for {
			select {
			case <-ticker.C:
				f(ctx)
			case <-ctx.Done():
				return
			}
		}
	}
}

// forEachParallel calls f for each item, at most limit at a time. The first error cancels the context of the rest.
func forEachParallel[T any](ctx context.Context, limit int, items []T, f func(context.Context, T) error) error {
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(limit)
	for _, item := range items {
		calls.Go(func() error { return f(ctx, item) })
	}
	return calls.Wait()
}

// wake signals a channel of capacity 1 without blocking. One signal is enough, because the receiver does all the
// pending work.
func wake(woken chan struct{}) {
	select {
	case woken <- struct{}{}:
	default:
	}
}
