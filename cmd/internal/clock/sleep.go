package clock

import (
	"context"
	"math/rand/v2"
	"time"
)

// Pause waits for about d, between half of it and one and a half times as long. So nodes that wait for each
// other do not stay in step. The error is ctx's.
func Pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(Jitter(d)):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Jitter returns how long Pause waits.
func Jitter(d time.Duration) time.Duration { return d/2 + rand.N(d) }
