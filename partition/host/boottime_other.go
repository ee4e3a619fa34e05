//go:build !linux && !darwin

package host

import "time"

var processStart = time.Now()

// BootTime is the default of Config.Clock. It reads Go's monotonic clock. On some systems it stands still
// while the machine sleeps. A primary that wakes up there may answer reads for a moment under a lease that
// has run out.
func BootTime() time.Duration { return time.Since(processStart) }
