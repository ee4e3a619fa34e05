package health

import "time"

// Instant is a point in time on one node's monotonic clock, in nanoseconds. Instants of different nodes cannot be
// compared. A field that is zero means "never".
type Instant int64

// Add returns the instant d after t.
func (t Instant) Add(d time.Duration) Instant { return t + Instant(d) }

// Sub returns the time from u to t.
func (t Instant) Sub(u Instant) time.Duration { return time.Duration(t - u) }

// String returns the time since the clock's origin.
func (t Instant) String() string { return time.Duration(t).String() }
