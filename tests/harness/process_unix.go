//go:build unix

package harness

import (
	"syscall"
	"time"
)

const freezeSignal, thawSignal = syscall.SIGSTOP, syscall.SIGCONT

// CPUTime returns the CPU time that this process has used. Unlike elapsed time, it is meaningful on a busy machine.
func CPUTime() time.Duration {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) != nil {
		return 0
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}
