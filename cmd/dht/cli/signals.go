package cli

import (
	"context"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// WithoutIgnored returns the signals that this process does not ignore. Pass only these to signal.Notify, which would cancel an
// inherited "ignore", also for child processes. nohup ignores SIGHUP, and a script's "&" ignores SIGINT. Go's runtime
// keeps only these two ignored.
func WithoutIgnored(signals ...os.Signal) []os.Signal {
	return slices.DeleteFunc(slices.Clone(signals), signal.Ignored)
}

// Interruptible returns a context that SIGINT, SIGTERM or SIGHUP cancels. Another signal, after ForceExitDelay, kills
// the process without cleanup.
func Interruptible(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := signal.NotifyContext(ctx, WithoutIgnored(syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP)...)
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
