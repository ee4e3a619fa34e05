package main

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// interruptible returns a context that SIGINT or SIGTERM cancels. Another signal, after forceExitDelay, kills the
// process without cleanup.
func interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	context.AfterFunc(ctx, func() { time.AfterFunc(forceExitDelay, cancel) })
	return ctx, func() {
		if ctx.Err() == nil { // after a signal keep the handler, since a duplicate may arrive during cleanup
			cancel()
		}
	}
}

// forceExitDelay is how long after the first signal a second one kills the process. An earlier one is taken for a
// duplicate: Ctrl-C goes to the whole process group, and some of its processes forward it.
const forceExitDelay = time.Second

// shutdownContext installs a node's signal handling, and returns a context that is cancelled to shut it down.
//
//	SIGTERM, SIGINT              graceful shutdown. A second SIGTERM is ignored, since timeout(1) and others send
//	                             two. A second SIGINT, after forceExitDelay, exits at once.
//	SIGHUP                       graceful shutdown if the terminal was closed. Ignored under nohup, and without a
//	                             terminal: there it means "reopen your log files", and a node has none.
//	SIGPIPE, SIGTTOU, SIGXFSZ    ignored, so that a write cannot kill or suspend the node.
//	SIGQUIT                      Go prints all goroutines and raises SIGABRT, as in a crash.
//	SIGTSTP, SIGCONT             the process is suspended and resumed. Its partitions fail over meanwhile.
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
