package data

import (
	"context"
	"errors"
	"sync"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/errcode"
)

// restoreObserver tells the user why a restore is waiting.
type restoreObserver struct {
	*cli.Program
	count *cli.KeyCounter

	mu       sync.Mutex
	lastFull time.Time // when a write was last rejected for lack of space
}

// observe attaches a restoreObserver to c and to the returned context, for one pass over the backup.
func (r *restore) observe(ctx context.Context, c *client.Client, count *cli.KeyCounter) context.Context {
	o := &restoreObserver{Program: r.Program, count: count}
	c.Waits = o.waits
	return private.OnFull(ctx, o.awaitsSpace)
}

// waits is the Client.Waits callback. It prints why the restore is retrying.
func (o *restoreObserver) waits(cause error) {
	if reqErr, ok := errors.AsType[*client.Error](cause); ok && reqErr.Code == errcode.NoSpace {
		o.awaitsSpace(cause)
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	o.warnf("retrying for up to %d minutes: %s", restoreRetryMinutes, cli.DescribeError(cause, false))
}

// awaitsSpace warns that the cluster is full. Client.Waits is not enough for this: it reports only the first error of a
// wait, which is often an unrelated transient error.
func (o *restoreObserver) awaitsSpace(cause error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	isNewWait := time.Since(o.lastFull) > time.Minute
	o.lastFull = time.Now()
	if isNewWait {
		o.warnf("the cluster is full, so the restore waits up to %d minutes for space (%s); you can interrupt the restore and run it again later",
			restoreRetryMinutes, cli.DescribeError(cause, false))
	}
}

func (o *restoreObserver) warnf(format string, args ...any) {
	o.count.Progress.Clear()
	o.Warnf(format, args...)
}
