package host

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// BootTime is the default of Config.MonotonicClock. It reads CLOCK_MONOTONIC_RAW, which keeps running while the
// machine sleeps. Go's own monotonic clock does not.
func BootTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC_RAW, &ts); err != nil {
		panic(fmt.Sprintf("cannot read CLOCK_MONOTONIC_RAW: %v", err))
	}
	return time.Duration(ts.Nano())
}
