package data

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"pipelinedht/cmd/dht/cli"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/client/private"
	"pipelinedht/httpapi/errcode"
)

// restoreObserver tells the user why a restore is waiting, and warns about abandoned writes that a node may still
// apply.
type restoreObserver struct {
	*cli.Program
	count *cli.KeyCounter

	mu         sync.Mutex
	lastFull   time.Time                   // when a write was last rejected for lack of space
	lateWrites map[string]private.LateHarm // per node address, the worst effect that abandoned writes could have
}

// observe attaches a restoreObserver to c and to the returned context, for one pass over the backup. Call finish
// afterwards to warn about abandoned writes.
func (r *restore) observe(ctx context.Context, c *client.Client, count *cli.KeyCounter) (_ context.Context, finish func()) {
	o := &restoreObserver{Program: r.Program, count: count, lateWrites: make(map[string]private.LateHarm)}
	c.Waits = o.waits
	return private.WithRestoreObserver(ctx, o), o.warnOfLateWrites
}

// waits is the Client.Waits callback. It prints why the restore is retrying.
func (o *restoreObserver) waits(cause error) {
	if reqErr, ok := errors.AsType[*client.Error](cause); ok && reqErr.Code == errcode.NoSpace {
		o.AwaitsSpace(cause)
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	o.warnf("retrying for up to %d minutes: %s", restoreRetryMinutes, cli.DescribeError(cause, false))
}

// AwaitsSpace implements private.RestoreObserver by warning that the cluster is full. Client.Waits is not enough for
// this: it reports only the first error of a wait, which is often an unrelated transient error.
func (o *restoreObserver) AwaitsSpace(cause error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	isNewWait := time.Since(o.lastFull) > time.Minute
	o.lastFull = time.Now()
	if isNewWait {
		o.warnf("the cluster is full, so the restore waits up to %d minutes for space (%s); you can interrupt the restore and run it again later",
			restoreRetryMinutes, cli.DescribeError(cause, false))
	}
}

// Abandoned implements private.RestoreObserver.
func (o *restoreObserver) Abandoned(address string, harm private.LateHarm) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lateWrites[address] = max(o.lateWrites[address], harm)
}

// warnOfLateWrites names the nodes that may still apply abandoned writes. It runs at the end, so that the warning is
// not buried in the output of a long restore.
func (o *restoreObserver) warnOfLateWrites() {
	effects := map[private.LateHarm]string{
		private.Resurrects: "bring back keys that you delete meanwhile",
		private.Overwrites: "undo what you write or delete meanwhile",
	}
	for _, address := range slices.Sorted(maps.Keys(o.lateWrites)) {
		if effect, ok := effects[o.lateWrites[address]]; ok {
			o.warnf("warning: the node at %s has not confirmed some writes. If it is frozen or cut off, it may execute them later, "+
				"and %s: restart that node to prevent this", address, effect)
		}
	}
}

func (o *restoreObserver) warnf(format string, args ...any) {
	o.count.Progress.Clear()
	o.Warnf(format, args...)
}
