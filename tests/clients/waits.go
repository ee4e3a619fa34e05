package clients

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/partition/notify"
	"pipelinedht/tests/harness"
)

// Waits is the long-poll workload. It checks that every waiter is notified of a change, and measures how soon. The
// keys' histories show whether the notifications were correct.
type Waits struct {
	// NotifyTimeout is how soon after a change every waiter must be notified. It must exceed any fault and the
	// recovery from it.
	NotifyTimeout time.Duration

	mu        sync.Mutex
	latencies []time.Duration
	missed    []string // a key for each waiter that was not notified
}

const waitersPerKey = 3

// Run executes one round after another, each on a new key, until ctx is done.
func (w *Waits) Run(ctx context.Context, c *Client) {
	name := c.Rand.Uint64()
	for n := 0; ctx.Err() == nil; n++ {
		w.round(ctx, c, fmt.Sprintf("awaited-%x-%d", name, n))
	}
}

// round starts waiters on a key, and then creates it, deletes it, lets it expire or overwrites it.
func (w *Waits) round(ctx context.Context, c *Client, key string) {
	// The long poll must outlast NotifyTimeout. Otherwise a waiter that the node forgot would still see the change in
	// time, when its poll times out.
	wait := lincheck.Input{Kind: lincheck.Read, Key: key, Wait: 2 * w.NotifyTimeout}
	change := lincheck.Input{Kind: lincheck.Write, Key: key, Value: "changed"}
	first := lincheck.Input{Kind: lincheck.Write, Key: key, Value: "first"}

	const create, remove, expire = 0, 1, 2 // kind 3 overwrites the key
	kind := c.Rand.IntN(4)
	switch kind {
	case remove:
		change.Kind, change.Value = lincheck.Remove, ""
	case expire:
		first.TTL = lincheck.LongestTTL // the expiry is the change
	}

	if kind != create {
		out, outcome := c.do(first)
		if outcome != harness.Done {
			return
		}
		wait.Tag = out.Tag
	}

	waitCtx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	notified := make([]time.Time, waitersPerKey)
	for i := range notified {
		waiter := c.fork()
		wg.Go(func() { notified[i] = waiter.awaitChange(waitCtx, wait) })
	}

	notify.Sleep(ctx, c.randDuration(3*time.Second))
	if kind != expire && !c.retryWrite(change, w.NotifyTimeout) {
		return // the cluster is stuck
	}
	changed := time.Now()
	if kind == expire {
		changed = changed.Add(first.TTL)
	}

	defer time.AfterFunc(time.Until(changed)+w.NotifyTimeout, cancel).Stop()
	wg.Wait()
	w.record(key, changed, notified)
}

// awaitChange long-polls until it sees a change, and returns the time. It returns zero if ctx is done first.
func (c *Client) awaitChange(ctx context.Context, in lincheck.Input) time.Time {
	for ctx.Err() == nil {
		out, outcome := c.Send(ctx, c, in)
		if outcome == harness.Done && (out.Found || in.Tag != "") && out.Tag != in.Tag {
			return time.Now()
		}
	}
	return time.Time{}
}

// retryWrite retries a write until it is acknowledged, and reports whether it was within the timeout.
func (c *Client) retryWrite(in lincheck.Input, timeout time.Duration) bool {
	value := in.Value
	for start := time.Now(); time.Since(start) < timeout; {
		if _, outcome := c.do(in); outcome == harness.Done {
			return true
		}
		if value != "" {
			in.Value = fmt.Sprintf("%s after %v", value, time.Since(start)) // the checker needs unique values
		}
	}
	return false
}

// record adds the latency of each waiter. A zero time means that the waiter was not notified.
func (w *Waits) record(key string, changed time.Time, notified []time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, at := range notified {
		if at.IsZero() {
			w.missed = append(w.missed, key)
		} else {
			w.latencies = append(w.latencies, max(0, at.Sub(changed)))
		}
	}
}

// Check returns the violations and a summary. Call it after all clients have returned.
func (w *Waits) Check() (violations []string, summary string) {
	for _, key := range w.missed {
		violations = append(violations, fmt.Sprintf("%s has changed, and a waiter was not notified within %v", key, w.NotifyTimeout))
	}
	if len(w.latencies) == 0 {
		return violations, "no waiter was notified"
	}
	slices.Sort(w.latencies)
	return violations, fmt.Sprintf("%d waiters were notified: median latency %v, max %v", len(w.latencies),
		w.latencies[len(w.latencies)/2].Round(time.Millisecond), w.latencies[len(w.latencies)-1].Round(time.Millisecond))
}
