package memlimit

import "golang.org/x/sys/unix"

func machineBytes() int64 {
	size, _ := unix.SysctlUint64("hw.memsize") // 0 on error
	return int64(size)
}
