package harness

import (
	"syscall"
	"time"

	"golang.org/x/sys/windows"
)

// These are Linux's SIGSTOP and SIGCONT. Windows can only kill a process, so Freeze, Thaw and Stop return an error.
const freezeSignal, thawSignal = syscall.Signal(19), syscall.Signal(18)

// CPUTime returns the CPU time that this process has used. Unlike elapsed time, it is meaningful on a busy machine.
func CPUTime() time.Duration {
	var created, exited, kernel, user windows.Filetime
	if windows.GetProcessTimes(windows.CurrentProcess(), &created, &exited, &kernel, &user) != nil {
		return 0
	}
	ticks := int64(kernel.HighDateTime+user.HighDateTime)<<32 + int64(kernel.LowDateTime) + int64(user.LowDateTime)
	return time.Duration(ticks) * 100 * time.Nanosecond
}
