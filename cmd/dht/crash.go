package main

import (
	"runtime/debug"
	"syscall"
)

// By default a Go program that panics ends with exit status 2, which is our exitUsage. A supervisor would
// then take the crash of a node for a wrong setting, and never restart it. A script would believe that its
// put had changed nothing. So a crash ends the process by SIGABRT instead. Crashes are: a panic in any
// goroutine, an error of Go's runtime such as too little memory, and SIGQUIT. Go also prints the stacks of
// all goroutines.

// tracebackCrash is Go's name for this mode, also in the environment variable GOTRACEBACK.
const tracebackCrash = "crash"

// abortOnCrash makes the process end by SIGABRT when it crashes.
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
		// No core file is that small. With 0, Linux would still pass the memory to a program, such as apport,
		// if core_pattern names one. With 1 it does not.
		limit.Cur = min(1, limit.Max)
		_ = syscall.Setrlimit(syscall.RLIMIT_CORE, &limit) // a limit within Max is always accepted
	}
}
