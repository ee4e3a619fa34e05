package router

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
)

// closedTimestamp tracks how recently the closed timestamp in the partition map has advanced.
type closedTimestamp struct {
	advancedAt atomic.Pointer[time.Time] // nil until the first advance after this Router started
	closeMu    sync.Mutex
}

// age returns the time since the closed timestamp last advanced, by the monotonic clock.
func (c *closedTimestamp) age() time.Duration {
	seen := c.advancedAt.Load()
	if seen != nil {
		return time.Since(*seen)
	}
	return math.MaxInt64
}

// NextTimestamp returns the next timestamp to close. Normally that is the trusted wall clock.
//
// If another node's clock is ahead, this node's may not have reached the last closed timestamp. NextTimestamp then
// advances that timestamp by the microseconds since it was closed, up to checkpointInterval. This still covers all
// timestamps that nodes with lagging clocks have assigned since, because they add only one for each write.
func (r *Router) NextTimestamp() partition.Timestamp {
	next := partition.Timestamp(r.cfg.TrustedWallClock().UnixMicro())
	last := r.Map().Timestamp
	if next <= last {
		next = last + 1 + partition.Timestamp(min(r.closed.age(), checkpointInterval)/time.Microsecond)
	}
	return next
}

// closeTimestamp advances the closed timestamp to NextTimestamp. It does nothing while another call is running, because
// one attempt serves all changefeeds.
func (r *Router) closeTimestamp(ctx context.Context, timeout time.Duration) {
	if !r.closed.closeMu.TryLock() {
		return
	}
	defer r.closed.closeMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := r.cfg.CloseTimestamp(ctx, r.NextTimestamp()); err != nil {
		r.cfg.Logger.Debug("cannot advance the closed timestamp: watches resume from an older checkpoint", "error", err)
	}
}
