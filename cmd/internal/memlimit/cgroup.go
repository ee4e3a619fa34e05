package memlimit

import (
	"fmt"
	"math"
	"os"
	"path"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
)

// Process returns how many bytes this process may take. This is the lowest of GOMEMLIMIT and the limits
// of its cgroups, as containers and services have them. math.MaxInt64 means no limit.
var Process = sync.OnceValue(func() int64 {
	return min(debug.SetMemoryLimit(-1), ofCgroups()) // -1 only reads it
})

var ofCgroups = sync.OnceValue(func() int64 {
	limit := int64(math.MaxInt64)
	groups, _ := os.ReadFile("/proc/self/cgroup") // empty except on Linux
	for line := range strings.Lines(string(groups)) {
		limit = min(limit, cgroupLimit("/sys/fs/cgroup", strings.TrimSpace(line)))
	}
	return limit
})

// Machine returns how many bytes of memory the machine has; 0 if that is not known.
var Machine = sync.OnceValue(func() int64 {
	info, _ := os.ReadFile("/proc/meminfo") // empty except on Linux
	var kibibytes int64
	if _, err := fmt.Sscanf(string(info), "MemTotal: %d kB", &kibibytes); err != nil {
		return 0
	}
	return kibibytes << 10
})

// cgroupLimit returns the lowest memory limit for a line of /proc/self/cgroup, such as
// "0::/system.slice/dht.service", or "4:memory:/docker/1f" in cgroups v1. In a container, this may be the path on
// the host. Then only the root exists here, and it is the container's cgroup.
func cgroupLimit(root, line string) int64 {
	limit := int64(math.MaxInt64)
	fields := strings.SplitN(line, ":", 3)
	if len(fields) < 3 {
		return limit
	}

	files := []string{"memory.max", "memory.high"} // above memory.high the kernel throttles the process
	switch fields[1] {
	case "":
	case "memory":
		root = path.Join(root, "memory")
		files = []string{"memory.limit_in_bytes"}
	default:
		return limit
	}

	for group := path.Join("/", fields[2]); ; group = path.Dir(group) {
		for _, file := range files {
			text, _ := os.ReadFile(path.Join(root, group, file))
			// "max" means no limit. In cgroups v1, so does the highest number of whole pages.
			if bytes, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64); err == nil && bytes < math.MaxInt64>>1 {
				limit = min(limit, bytes)
			}
		}
		if group == "/" {
			return limit
		}
	}
}
