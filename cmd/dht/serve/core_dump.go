//go:build unix

package serve

import (
	"syscall"

	"pipelinedht/cmd/dht/cli"
)

// disableCoreDumps prevents a core file when a node crashes. A core file contains secrets and values, takes
// gigabytes, and may be written to the data directory. GOTRACEBACK=crash in the environment allows it.
//
// Only nodes call it, because dht lock starts other programs, and they would inherit the limit.
func disableCoreDumps(p *cli.Program) {
	if mode, _ := p.LookupEnv("GOTRACEBACK"); mode == cli.TracebackCrash {
		return
	}
	var limit syscall.Rlimit
	if err := syscall.Getrlimit(syscall.RLIMIT_CORE, &limit); err == nil {
		// The limit is 1 byte, not 0: with 0, Linux still pipes the dump to a program that core_pattern names, such
		// as apport.
		limit.Cur = min(1, limit.Max)
		_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &limit) // a limit within Max is always accepted
	}
}
