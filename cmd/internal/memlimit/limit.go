package memlimit

import (
	"runtime/debug"
	"sync"

	"pipelinedht/cmd/internal/cgroup"
)

// Process returns how many bytes this process may take. This is the lowest of GOMEMLIMIT and the limits
// of its cgroups, as containers and services have them. math.MaxInt64 means no limit.
var Process = sync.OnceValue(func() int64 {
	return min(debug.SetMemoryLimit(-1), ofCgroups()) // -1 only reads it
})

var ofCgroups = sync.OnceValue(cgroup.MemoryLimit)

// Machine returns how many bytes of memory the machine has; 0 if that is not known.
var Machine = sync.OnceValue(machineBytes)
