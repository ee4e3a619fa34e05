package host

import (
	"fmt"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// BootTime is the default of Config.MonotonicClock. It reads CLOCK_BOOTTIME, which keeps running while the process is
// stopped or the machine sleeps. Go's own monotonic clock stops during sleep, so a primary that wakes up would serve
// reads under an expired lease.
//
// It uses RawSyscall, because the call never blocks. With Syscall, Go's scheduler prepares for blocking, which takes
// longer than the call itself and wakes a thread on an idle node.
func BootTime() time.Duration {
	var ts unix.Timespec
	_, _, errno := unix.RawSyscall(unix.SYS_CLOCK_GETTIME, unix.CLOCK_BOOTTIME, uintptr(unsafe.Pointer(&ts)), 0)
	if errno != 0 {
		panic(fmt.Sprintf("cannot read CLOCK_BOOTTIME: %v", errno))
	}
	return time.Duration(ts.Nano())
}
