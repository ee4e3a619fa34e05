package host

import (
	"context"
	"time"

	"golang.org/x/sync/errgroup"
)

// every returns a function that calls f until ctx ends, with a pause before each call.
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

// sleep returns after d, or when ctx ends.
func sleep(ctx context.Context, d time.Duration) {
	if d <= 0 {
		return
	}
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// forEachParallel calls f for many items, up to most at the same time, until one call fails.
func forEachParallel[T any](ctx context.Context, limit int, items []T, f func(context.Context, T) error) error {
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(limit)
	for _, item := range items {
		calls.Go(func() error { return f(ctx, item) })
	}
	return calls.Wait()
}

// wake says on a channel with room for one signal that there is work. One signal is enough, because the
// receiver does all the work that waits.
func wake(woken chan struct{}) {
	select {
	case woken <- struct{}{}:
	default: // there is a signal already
	}
}
