package host

import (
	"sync/atomic"
	"time"

	"pipelinedht/partition/health"
)

// leaseClock reads the monotonic clock, on which leases run, and detects clock stalls.
//
// While a virtual machine is paused, all its clocks stop. When it resumes, its leases have expired, but its monotonic
// clock does not show that. The only sign is the raw wall clock, which many hypervisors correct at once. The node
// therefore gives up its leases whenever the wall clock jumps forward. If the jump was an ordinary time correction,
// this costs one message to each other node.
type leaseClock struct {
	monotonic  func() health.Instant
	rawWall    func() time.Time
	wallOffset atomic.Int64 // raw wall minus monotonic at the last reading, in nanoseconds
	stalls     atomic.Int64 // clock stalls detected
}

// clockStallThreshold is the forward jump of the raw wall clock that counts as a stall. It is well below the 0.4 s
// between a lease's expiry and the earliest takeover by a follower.
const clockStallThreshold = 100 * time.Millisecond

func newLeaseClock(cfg *Config) *leaseClock {
	c := &leaseClock{monotonic: func() health.Instant { return health.Instant(cfg.MonotonicClock()) }, rawWall: cfg.RawWallClock}
	c.wallOffset.Store(c.rawWall().UnixNano() - int64(c.monotonic()))
	return c
}

// read returns the monotonic time, and counts a stall if the raw wall clock has jumped forward.
func (c *leaseClock) read() health.Instant {
	before := c.wallOffset.Load()
	now := c.monotonic()
	offset := c.rawWall().UnixNano() - int64(now)
	if time.Duration(offset-before) >= clockStallThreshold {
		// This goroutine may only have been descheduled between the two readings, so read again.
		now = c.monotonic()
		offset = min(offset, c.rawWall().UnixNano()-int64(now))
	}

	jump := time.Duration(offset - before)
	if jump >= clockStallThreshold {
		c.stalls.Add(1) // before wallOffset changes, so that no concurrent reader misses the stall
	}
	if jump.Abs() >= time.Millisecond { // skip the write for jitter, so that readers do not contend
		c.wallOffset.CompareAndSwap(before, offset)
	}
	return now
}
