package limits

import (
	"time"

	"golang.org/x/sys/windows"
)

// usedCPU returns the CPU time of all threads of the process; 0 if it is unknown.
func usedCPU() time.Duration {
	var created, exited, kernel, user windows.Filetime
	if windows.GetProcessTimes(windows.CurrentProcess(), &created, &exited, &kernel, &user) != nil {
		return 0
	}
	ticks := int64(kernel.HighDateTime+user.HighDateTime)<<32 + int64(kernel.LowDateTime) + int64(user.LowDateTime)
	return time.Duration(ticks) * 100 * time.Nanosecond
}

// openFileLimit returns 0, because Windows has no such limit.
func openFileLimit() uint64 { return 0 }
