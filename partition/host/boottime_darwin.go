package host

import (
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

// BootTime is the default of Config.Clock. It reads CLOCK_MONOTONIC_RAW, which goes on while the machine
// sleeps. Go's own clock stands still then.
func BootTime() time.Duration {
	var ts unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC_RAW, &ts); err != nil {
		panic(fmt.Sprintf("read CLOCK_MONOTONIC_RAW: %v", err))
	}
	return time.Duration(ts.Nano())
}
