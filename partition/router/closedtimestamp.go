package router

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
)

// closedStamp tracks how recently the closed timestamp in the partition map has advanced.
type closedStamp struct {
	advancedAt atomic.Pointer[time.Time] // nil until the first advance after this Router started
	closeMu    sync.Mutex
}

// age returns the time since the closed timestamp last advanced, by the monotonic clock.
func (c *closedStamp) age() time.Duration {
	seen := c.advancedAt.Load()
	if seen != nil {
		return time.Since(*seen)
	}
	return math.MaxInt64
}

// NextStamp returns the next timestamp to close. Normally that is the trusted wall clock.
//
// If another node's clock is ahead, this node's may not have reached the last closed timestamp. NextStamp then
// advances that timestamp by the microseconds since it was closed, up to checkpointInterval. This still covers all
// timestamps that nodes with lagging clocks have assigned since, because they add only one for each write.
func (r *Router) NextStamp() partition.Stamp {
	next := partition.Stamp(r.cfg.TrustedWallClock().UnixMicro())
	last := r.Map().Stamp
	if next <= last {
		next = last + 1 + partition.Stamp(min(r.closed.age(), checkpointInterval)/time.Microsecond)
	}
	return next
}

// closeStamp advances the closed timestamp to NextStamp. It does nothing while another call is running, because
// one attempt serves all changefeeds.
func (r *Router) closeStamp(ctx context.Context, timeout time.Duration) {
	if !r.closed.closeMu.TryLock() {
		return
	}
	defer r.closed.closeMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := r.cfg.CloseStamp(ctx, r.NextStamp()); err != nil {
		r.cfg.Logger.Debug("cannot advance the closed timestamp: watches resume from an older checkpoint", "error", err)
	}
}
