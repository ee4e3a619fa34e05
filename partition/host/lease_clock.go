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
	clock func() health.Instant // Config.MonotonicClock
	wall  func() time.Time      // Config.RawWallClock
	ahead atomic.Int64          // ns: the time of day less the clock, at the last reading
	stops atomic.Int64          // how often the clock seemed to have stood still
}

// stopped is by how much the time of day must jump ahead. The leases of Config end 0.4 s before the promises
// that stand behind them.
const stopped = 100 * time.Millisecond

func newLeaseClock(cfg *Config) *leaseClock {
	c := &leaseClock{clock: func() health.Instant { return health.Instant(cfg.MonotonicClock()) }, wall: cfg.RawWallClock}
	c.ahead.Store(c.wall().UnixNano() - int64(c.clock()))
	return c
}

// read returns the time by the clock.
func (c *leaseClock) read() health.Instant {
	before := c.ahead.Load()
	now := c.clock()
	ahead := c.wall().UnixNano() - int64(now)
	if time.Duration(ahead-before) >= stopped {
		// Perhaps only this goroutine did not run between the two readings.
		now = c.clock()
		ahead = min(ahead, c.wall().UnixNano()-int64(now))
	}
	jump := time.Duration(ahead - before)
	if jump >= stopped {
		c.stops.Add(1) // first, so that no reader misses it
	}
	if jump.Abs() >= time.Millisecond { // goroutines that only read do not disturb each other
		c.ahead.CompareAndSwap(before, ahead)
	}
	return now
}
