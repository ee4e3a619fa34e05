package cli

import "runtime/debug"

// TracebackCrash is the GOTRACEBACK level at which Go prints all goroutines and raises SIGABRT.
const TracebackCrash = "crash"

// AbortOnCrash makes a crash end the process with SIGABRT. That covers a panic in any goroutine, a fatal runtime error
// such as out of memory, and SIGQUIT.
//
// By default a crashed Go program exits with status 2, which is also ExitUsage. A supervisor would mistake a node's
// crash for a configuration error and never restart it, and a script would assume that its put had no effect.
func AbortOnCrash() { debug.SetTraceback(TracebackCrash) }
