package main

import "runtime/debug"

// tracebackCrash is the GOTRACEBACK level at which Go prints all goroutines and raises SIGABRT.
const tracebackCrash = "crash"

// abortOnCrash makes a crash end the process with SIGABRT. That covers a panic in any goroutine, a fatal runtime
// error such as out of memory, and SIGQUIT.
//
// By default a crashed Go program exits with status 2, which is our exitUsage. A supervisor would take a node's
// crash for a wrong setting and never restart it, and a script would believe that its put had no effect.
func abortOnCrash() { debug.SetTraceback(tracebackCrash) }
