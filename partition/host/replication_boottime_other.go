//go:build !linux && !darwin

package host

import "time"

var processStart = time.Now()

// BootTime is the default of Config.MonotonicClock. It reads Go's monotonic clock, which on some systems stops while
// the machine sleeps. A primary that wakes up there may briefly serve reads under an expired lease.
func BootTime() time.Duration { return time.Since(processStart) }
