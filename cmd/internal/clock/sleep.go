package clock

import (
	"context"
	"math/rand/v2"
	"time"

	"pipelinedht/partition/notify"
)

// SleepWithJitter sleeps for a random time from d/2 to 3d/2. If ctx is cancelled first, it returns ctx's error.
func SleepWithJitter(ctx context.Context, d time.Duration) error {
	notify.Sleep(ctx, JitteredBackoff(d))
	return ctx.Err()
}

// JitteredBackoff returns a random duration from d/2 to 3d/2, so that nodes that poll or retry do not stay in lockstep.
func JitteredBackoff(d time.Duration) time.Duration { return d/2 + rand.N(d) }
