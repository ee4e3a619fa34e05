package host

import (
	"sync/atomic"
	"time"

	"pipelinedht/partition/health"
)

// leaseClock reads the clock by which leases run, and looks for signs that this clock has stood still.
//
// When a virtual machine is paused, all its clocks stand still. When it goes on, its leases have run out, and
// its clock does not say so. The one sign is the time of day, which many hosts correct at once. So if the time
// of day jumps ahead, the leases are given up. After an ordinary correction of the time, that costs one message
// to each other node.
type leaseClock struct {
	monotonic  func() health.Instant // Config.MonotonicClock
	rawWall    func() time.Time      // Config.RawWallClock
	wallOffset atomic.Int64          // ns: the time of day less the clock, at the last reading
	stalls     atomic.Int64          // how often the clock seemed to have stood still
}

// clockStallThreshold is by how much the time of day must jump ahead. The leases of Config end 0.4 s before the promises
// that stand behind them.
const clockStallThreshold = 100 * time.Millisecond

func newLeaseClock(cfg *Config) *leaseClock {
	c := &leaseClock{monotonic: func() health.Instant { return health.Instant(cfg.MonotonicClock()) }, rawWall: cfg.RawWallClock}
	c.wallOffset.Store(c.rawWall().UnixNano() - int64(c.monotonic()))
	return c
}

// read returns the time by the clock.
func (c *leaseClock) read() health.Instant {
	before := c.wallOffset.Load()
	now := c.monotonic()
	offset := c.rawWall().UnixNano() - int64(now)
	if time.Duration(offset-before) >= clockStallThreshold {
		// Perhaps only this goroutine did not run between the two readings.
		now = c.monotonic()
		offset = min(offset, c.rawWall().UnixNano()-int64(now))
	}
	jump := time.Duration(offset - before)
	if jump >= clockStallThreshold {
		c.stalls.Add(1) // first, so that no reader misses it
	}
	if jump.Abs() >= time.Millisecond { // goroutines that only read do not disturb each other
		c.wallOffset.CompareAndSwap(before, offset)
	}
	return now
}
