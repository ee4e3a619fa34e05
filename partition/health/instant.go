package health

import "time"

// Instant is a point in time on one node's monotonic clock, in nanoseconds. Instants of different nodes cannot be
// compared. A field that is zero means "never".
type Instant int64

func (t Instant) Add(d time.Duration) Instant { return t + Instant(d) }

func (t Instant) Sub(u Instant) time.Duration { return time.Duration(t - u) }

// String returns the time since the clock's origin.
func (t Instant) String() string { return time.Duration(t).String() }
