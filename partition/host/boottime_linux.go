package host

import (
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// BootTime is the default of Config.MonotonicClock: the time since the machine was started. It reads CLOCK_BOOTTIME,
// which goes on while the process is stopped and while the machine sleeps. Go's own clock stands still then.
// With it, a primary that wakes up would answer reads under a lease that has run out.
//
// It is a raw system call, because this one never blocks. For an ordinary call, Go's scheduler prepares for a
// wait. That takes longer than the call, and wakes a thread of an idle node.
func BootTime() time.Duration {
	var ts unix.Timespec
	_, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0)
	if errno != 0 {
		panic(fmt.Sprintf("read CLOCK_BOOTTIME: %v", errno))
	}
	return time.Duration(ts.Nano())
}
