package simulation

import (
	"sync"
	"time"
)

// bootingTime is how long after boot a node waits for the machine's clock to be set.
const bootingTime = 2 * time.Minute

// driftingClock is a machine's monotonic clock, which runs faster or slower than simulated time.
type driftingClock struct {
	mu      sync.Mutex
	since   time.Time     // when the speed was last set
	reading time.Duration // the clock's value when the speed was last set
	speed   float64
}

func (d *driftingClock) read() time.Duration {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.reading + time.Duration(float64(time.Since(d.since))*d.speed)
}

// setSpeed returns the former speed.
func (d *driftingClock) setSpeed(speed float64) float64 {
	reading := d.read()
	d.mu.Lock()
	defer d.mu.Unlock()
	former := d.speed
	d.since, d.reading, d.speed = time.Now(), reading, speed
	return former
}

// startMonotonicClock gives a node a clock with a random origin and drift.
func (c *cluster) startMonotonicClock(name string) *driftingClock {
	c.mu.Lock()
	defer c.mu.Unlock()
	uptime := bootingTime + time.Duration(c.clockRandom.Int64N(int64(time.Hour)))
	boot := time.Now().Add(-uptime)
	if c.justBooted {
		boot = time.Now().Add(-20 * time.Second)
	}
	d := &driftingClock{since: boot, speed: 1 + c.drift*(2*c.clockRandom.Float64()-1)}
	c.monotonicClocks.Store(name, d)
	return d
}

// holdClockBack runs a paused node's monotonic clock at the slowest allowed speed. Otherwise the exaggerated drift
// could put its TTL clock a minute ahead during a ten-minute pause, and the other nodes would adopt that time. The
// clock of a real paused machine cannot get ahead.
func (c *cluster) holdClockBack(name string) (release func()) {
	found, _ := c.monotonicClocks.Load(name)
	d := found.(*driftingClock)
	former := d.setSpeed(1 - c.drift)
	return func() { d.setSpeed(former) }
}
