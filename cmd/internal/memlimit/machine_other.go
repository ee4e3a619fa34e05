//go:build !darwin && !windows

package memlimit

import (
	"fmt"
	"os"
)

func machineBytes() int64 {
	info, _ := os.ReadFile("/proc/meminfo") // empty except on Linux
	var kibibytes int64
	if _, err := fmt.Sscanf(string(info), "MemTotal: %d kB", &kibibytes); err != nil {
		return 0
	}
	return kibibytes << 10
}
