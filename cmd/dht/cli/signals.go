package cli

import (
	"context"
	"os"
	"os/signal"
	"syscall"
	"time"
)

// isUnderNohup is computed at startup, because installing a SIGHUP handler changes the result of signal.Ignored.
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

// ForceExitDelay is the time after the first signal during which further signals are ignored. They are probably
// duplicates: Ctrl-C goes to the whole process group, and some processes forward it. A later signal kills the process.
const ForceExitDelay = time.Second
