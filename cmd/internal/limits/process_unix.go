//go:build unix

package limits

import (
	"syscall"
	"time"
)

// usedCPU returns the CPU time of all threads of the process; 0 if it is unknown.
func usedCPU() time.Duration {
	var usage syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &usage) != nil {
		return 0
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// openFileLimit returns how many files this process may have open, or 0 if that is not known. The Go runtime has
// raised the soft limit to the hard one at startup.
func openFileLimit() uint64 {
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit); err != nil {
		return 0
	}
	return uint64(limit.Cur)
}
