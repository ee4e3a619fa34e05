package main

import (
	"runtime/debug"
	"syscall"
)

// tracebackCrash is the GOTRACEBACK level at which Go prints all goroutines and raises SIGABRT.
const tracebackCrash = "crash"

// abortOnCrash makes a crash end the process with SIGABRT. That covers a panic in any goroutine, a fatal runtime
// error such as out of memory, and SIGQUIT.
//
// By default a crashed Go program exits with status 2, which is our exitUsage. A supervisor would take a node's
// crash for a wrong setting and never restart it, and a script would believe that its put had no effect.
func abortOnCrash() { debug.SetTraceback(tracebackCrash) }

// disableCoreDumps prevents a core file when a node crashes. A core file contains secrets and values, takes
// gigabytes, and may be written to the data directory. GOTRACEBACK=crash in the environment allows it.
//
// Only nodes call it, because dht lock starts other programs, and they would inherit the limit.
func (p *program) disableCoreDumps() {
	if mode, _ := p.lookupEnv("GOTRACEBACK"); mode == tracebackCrash {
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
