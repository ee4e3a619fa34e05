package router

import (
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
)

// closedStamp is what this node knows of the stamps that the map closes.
type closedStamp struct {
	advancedAt atomic.Pointer[time.Time] // when the map last closed a later one; nil: not since the start
	closeMu    sync.Mutex
}

// age returns how long ago a stamp was closed. Changes of the time of day do not affect it.
func (c *closedStamp) age() time.Duration {
	if seen := c.advancedAt.Load(); seen != nil {
		return time.Since(*seen)
	}
	return math.MaxInt64
}

// NextStamp returns a stamp for the map to close. As a rule this is the time of day. If the clocks of other
// nodes are ahead, the time of day may not be above the last closed stamp. Then it is the last closed stamp
// plus one for each microsecond since it was closed, for at most checkpointInterval. That is above all stamps
// that this node, and others whose clocks are behind, have given since, because they add only one for each
// write.
func (r *Router) NextStamp() partition.Stamp {
	next, last := partition.Stamp(r.cfg.TrustedWallClock().UnixMicro()), r.Map().Stamp
	if next <= last {
		next = last + 1 + partition.Stamp(min(r.closed.age(), checkpointInterval)/time.Microsecond)
	}
	return next
}

// closeStamp closes the stamps up to NextStamp. It does nothing while another call runs, because one attempt
// is enough for all feeds.
func (r *Router) closeStamp(ctx context.Context, timeout time.Duration) {
	if !r.closed.closeMu.TryLock() {
		return
	}
	defer r.closed.closeMu.Unlock()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	if err := r.cfg.CloseStamp(ctx, r.NextStamp()); err != nil {
		r.cfg.Logger.Debug("cannot advance the closed timestamp: watches resume from an older one", "error", err)
	}
}
