package limits

import (
	"runtime"
	"syscall"
	"time"
)

// CPUTime returns the CPU time that the process has used, divided by the number of its processors; 0 if it is unknown.
func CPUTime() time.Duration {
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &usage) != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano()+usage.Stime.Nano()) / time.Duration(runtime.GOMAXPROCS(0))
}
