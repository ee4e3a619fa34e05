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

// restoreObserver tells the user what one pass of a restore waits for, and what it may have left on its way to a node.
type restoreObserver struct {
	*cli.Program
	count *cli.KeyCounter

	mu         sync.Mutex
	lastFull   time.Time                   // when a write was last refused for lack of space
	lateWrites map[string]private.LateHarm // the worst, by the node's address
}

// observe returns the context for a pass, and the function to call after it.
func (r *restore) observe(ctx context.Context, c *client.Client, count *cli.KeyCounter) (_ context.Context, finish func()) {
	o := &restoreObserver{Program: r.Program, count: count, lateWrites: make(map[string]private.LateHarm)}
	c.Waits = o.waits
	return private.WithRestoreObserver(ctx, o), o.warnOfLateWrites
}

// waits is the Client.Waits of a pass.
func (o *restoreObserver) waits(cause error) {
	if reqErr, ok := errors.AsType[*client.Error](cause); ok && reqErr.Code == errcode.NoSpace {
		o.AwaitsSpace(cause)
		return
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	o.warnf("retrying for up to %d minutes: %s", restoreRetryMinutes, cli.DescribeError(cause, false))
}

// AwaitsSpace implements private.RestoreObserver. Client.Waits names only the first cause of a wait, which in a cluster
// that fills up is often a passing one.
func (o *restoreObserver) AwaitsSpace(cause error) {
	o.mu.Lock()
	defer o.mu.Unlock()

	isNewWait := time.Since(o.lastFull) > time.Minute
	o.lastFull = time.Now()
	if isNewWait {
		o.warnf("the cluster is full, so the restore waits up to %d minutes for space; if you interrupt it, a later run does the rest: %s",
			restoreRetryMinutes, cli.DescribeError(cause, false))
	}
}

// Abandoned implements private.RestoreObserver.
func (o *restoreObserver) Abandoned(address string, harm private.LateHarm) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.lateWrites[address] = max(o.lateWrites[address], harm)
}

// warnOfLateWrites comes last, where the user looks after a restore of hours.
func (o *restoreObserver) warnOfLateWrites() {
	effects := map[private.LateHarm]string{
		private.Resurrects: "bring back keys that you delete meanwhile",
		private.Overwrites: "undo what you write or delete meanwhile",
	}
	for _, address := range slices.Sorted(maps.Keys(o.lateWrites)) {
		if effect, ok := effects[o.lateWrites[address]]; ok {
			o.warnf("warning: the node at %s has not confirmed some writes. If it is frozen or cut off, it may execute them later, "+
				"and %s: restart it to rule that out", address, effect)
		}
	}
}

func (o *restoreObserver) warnf(format string, args ...any) {
	o.count.Progress.Clear()
	o.Warnf(format, args...)
}
