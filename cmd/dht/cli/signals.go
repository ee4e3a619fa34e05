package cli

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// isUnderNohup is read at the start, because any handler of the signal changes the answer.
var isUnderNohup = signal.Ignored(syscall.SIGHUP)

// Interruptible returns a context that SIGINT, SIGTERM or SIGHUP cancels. Another signal, after ForceExitDelay, kills
// the process without cleanup.
func Interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	signals := []os.Signal{syscall.SIGINT, syscall.SIGTERM}
	if !isUnderNohup {
		signals = append(signals, syscall.SIGHUP)
	}

	ctx, cancel := signal.NotifyContext(ctx, signals...)
	context.AfterFunc(ctx, func() { time.AfterFunc(ForceExitDelay, cancel) })
	return ctx, func() {
		if ctx.Err() == nil { // after a signal keep the handler, since a duplicate may arrive during cleanup
			cancel()
		}
	}
}

// ForceExitDelay is how long after the first signal a second one kills the process. An earlier one is taken for a
// duplicate: Ctrl-C goes to the whole process group, and some of its processes forward it.
const ForceExitDelay = time.Second
