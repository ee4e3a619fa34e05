package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// interruptible returns a context that ends with SIGINT or SIGTERM. A second signal ends the process at once,
// and what it has begun to write or to clear away stays as it is.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, func() { time.AfterFunc(forceExitDelay, cancel) })
	return ctx, func() {
		if ctx.Err() == nil { // else the same signal may come once more while the command clears away
			cancel()
		}
	}
}

// forceExitDelay is how long after the first signal Ctrl-C ends a process at once. What comes earlier is the same
// Ctrl-C once more: it goes to all processes of a terminal, and some of them pass it on.
const forceExitDelay = time.Second

// shutdownContext returns a context for a node. It ends when the node is told to stop.
//
//	SIGTERM, SIGINT              the node stops in order. SIGTERM again changes nothing: "timeout" and others send it
//	                             twice. Ctrl-C again, a second later, ends the process.
//	SIGHUP                       its terminal was closed: the same. Without a terminal, or with nohup, nothing happens:
//	                             other programs then open their log files again, and a node has none.
//	SIGPIPE, SIGTTOU, SIGXFSZ    ignored: the write that they are about returns an error.
//	SIGQUIT                      Go prints all goroutines. The process ends by SIGABRT, as in a crash.
//	SIGTSTP, SIGCONT             the process stands still and goes on. The other nodes take over meanwhile.
//	all others                   Go ignores them.
func shutdownContext(ctx context.Context) context.Context {
	signal.Ignore(syscall.SIGPIPE, syscall.SIGTTOU)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGTERM, syscall.SIGINT)
	if tty, err := os.Open("/dev/tty"); err != nil {
		signal.Ignore(syscall.SIGHUP)
	} else if tty.Close(); !signal.Ignored(syscall.SIGHUP) {
		signal.Notify(signals, syscall.SIGHUP)
	}
	ctx, cancel := context.WithCancel(ctx)
	go func() {
		<-signals
		cancel()
		start := time.Now()
		for s := range signals {
			if s == syscall.SIGINT && time.Since(start) > forceExitDelay {
				os.Exit(exitError)
			}
		}
	}()
	return ctx
}
