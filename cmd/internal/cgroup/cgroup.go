// Package cgroup reads the limits that a container or a service has on Linux, in cgroups v1 and v2. On other systems it
// finds none.
package cgroup

import (
	"io/fs"
	"math"
	"os"
	"path"
	"slices"
	"strconv"
	"strings"
)

// MemoryLimit returns how many bytes this process may take. math.MaxInt64 means no limit.
func MemoryLimit() int64 { return memoryLimit(os.DirFS("/")) }

// CPUQuota returns how many CPUs this process may keep busy, such as 0.1. +Inf means no limit.
func CPUQuota() float64 { return cpuQuota(os.DirFS("/")) }

func memoryLimit(root fs.FS) int64 {
	limit := int64(math.MaxInt64)
	for _, dir := range groupDirs(root, "memory") {
		// The kernel throttles the process above memory.high. memory.limit_in_bytes is for cgroups v1.
		for _, file := range []string{"memory.max", "memory.high", "memory.limit_in_bytes"} {
			if bytes, ok := parseLimit(read(root, dir, file)); ok {
				limit = min(limit, bytes)
			}
		}
	}
	return limit
}

func cpuQuota(root fs.FS) float64 {
	cpus := math.Inf(1)
	for _, dir := range groupDirs(root, "cpu") {
		quotaText, periodText, isV2 := strings.Cut(read(root, dir, "cpu.max"), " ")
		if !isV2 {
			quotaText = read(root, dir, "cpu.cfs_quota_us")
			periodText = read(root, dir, "cpu.cfs_period_us")
		}

		quota, hasQuota := parseLimit(quotaText)
		period, hasPeriod := parseLimit(periodText)
		if hasQuota && hasPeriod {
			cpus = min(cpus, float64(quota)/float64(period))
		}
	}
	return cpus
}

// groupDirs returns the directories of the process's cgroup for a controller, and of its ancestors, whose limits also
// apply. In a container, /proc may show the cgroup's path on the host. Then only the mount's root exists, and is the
// container's own cgroup.
func groupDirs(root fs.FS, controller string) (dirs []string) {
	// A line is like "0::/system.slice/dht.service", or "3:cpu,cpuacct:/docker/1f" in v1.
	for line := range strings.SplitSeq(read(root, "proc/self", "cgroup"), "\n") {
		fields := strings.SplitN(line, ":", 3)
		if len(fields) < 3 {
			continue
		}

		mount := "sys/fs/cgroup"
		if isV1 := fields[1] != ""; isV1 {
			if !slices.Contains(strings.Split(fields[1], ","), controller) {
				continue
			}
			mount = path.Join(mount, controller) // a symbolic link, if controllers share a mount
		}

		for group := path.Join("/", fields[2]); group != "/"; group = path.Dir(group) {
			dirs = append(dirs, path.Join(mount, group))
		}
		dirs = append(dirs, mount)
	}
	return dirs
}

// read returns the text of a file, or "" if it cannot be read.
func read(root fs.FS, dir, file string) string {
	text, _ := fs.ReadFile(root, path.Join(dir, file))
	return strings.TrimSpace(string(text))
}

// parseLimit parses a limit. It returns false for "unlimited", which is written as "max", or in v1 as -1 or a value
// near math.MaxInt64.
func parseLimit(text string) (int64, bool) {
	limit, err := strconv.ParseInt(text, 10, 64)
	return limit, err == nil && limit > 0 && limit < math.MaxInt64>>1
}
