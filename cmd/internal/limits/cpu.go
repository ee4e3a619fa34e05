package limits

import (
	"runtime"
	"sync"
	"time"

	"pipelinedht/cmd/internal/cgroup"
)

// cpuRefreshInterval is how long the CPU quota is cached. The quota can change, as when a pod is resized, but reading
// it opens several files.
const cpuRefreshInterval = 2 * time.Second

var processCPU = cpuMeter{readUsed: usedCPU, readCPUs: availableCPUs}

// CPUTime returns the process's CPU time divided by the number of available CPUs, or 0 if it is unknown. It never
// decreases, and advances as fast as real time while the process uses its whole quota.
func CPUTime() time.Duration { return processCPU.read(time.Now()) }

// cpuMeter divides each increment of CPU time by the current number of CPUs. Dividing the total instead would make the
// result jump when the quota changes.
type cpuMeter struct {
	readUsed func() time.Duration
	readCPUs func() float64

	mu        sync.Mutex // guards the following, because a process may embed several nodes
	cpus      float64
	refreshAt time.Time
	used      time.Duration
	perCPU    time.Duration
}

func (m *cpuMeter) read(now time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()

	if !now.Before(m.refreshAt) {
		m.cpus = m.readCPUs()
		m.refreshAt = now.Add(cpuRefreshInterval)
	}

	if used := m.readUsed(); used > m.used {
		m.perCPU += time.Duration(float64(used-m.used) / m.cpus)
		m.used = used
	}
	return m.perCPU
}

// availableCPUs returns how many CPUs the process can keep busy. GOMAXPROCS follows the quota too, but Go rounds it up,
// and to at least 2.
func availableCPUs() float64 { return min(float64(runtime.GOMAXPROCS(0)), cgroup.CPUQuota()) }
