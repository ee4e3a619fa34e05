package clients

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// Waits is how soon clients were told of changes for which they waited. The history of the keys shows whether
// they were told what is true.
type Waits struct {
	// Within is how long after a change those who wait for it must know. It is longer than any fault and its
	// consequences.
	Within time.Duration

	mu        sync.Mutex
	latencies []time.Duration
	missed    []string // keys with a change that a waiting client was not told
}

// waitersPerKey is how many clients wait for a key.
const waitersPerKey = 3

// Use has clients wait for one key after another until ctx ends.
func (w *Waits) Use(ctx context.Context, c *Client) {
	name := c.Rand.Uint64()
	for n := 0; ctx.Err() == nil; n++ {
		w.round(ctx, c, fmt.Sprintf("awaited-%x-%d", name, n))
	}
}

// round has clients wait until a key has a value, or another one, or none any more, and then makes that true.
func (w *Waits) round(ctx context.Context, c *Client, key string) {
	wait := lincheck.Input{Kind: lincheck.Read, Key: key, Wait: 2 * w.Within} // else they would know when their time is over
	change := lincheck.Input{Kind: lincheck.Write, Key: key, Value: "changed"}
	first := lincheck.Input{Kind: lincheck.Write, Key: key, Value: "first"}
	kind := c.Rand.IntN(4)
	switch kind {
	case 1:
		change.Kind, change.Value = lincheck.Remove, ""
	case 2:
		first.TTL = lincheck.LongestTTL // which is the change
	}
	if kind > 0 {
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
	sleep(ctx, c.randDuration(3*time.Second))
	if kind != 2 && !c.retryWrite(change, w.Within) {
		return // the cluster is stuck
	}
	changed := time.Now()
	if kind == 2 {
		changed = changed.Add(first.TTL)
	}
	defer time.AfterFunc(time.Until(changed)+w.Within, cancel).Stop()
	wg.Wait()
	w.record(key, changed, notified)
}

// awaitChange asks until the answer is not in vain, and returns when that came. Zero: ctx has ended before.
func (c *Client) awaitChange(ctx context.Context, in lincheck.Input) time.Time {
	for ctx.Err() == nil {
		out, outcome := c.Send(ctx, c, in)
		if outcome == harness.Done && (out.Found || in.Tag != "") && out.Tag != in.Tag {
			return time.Now()
		}
	}
	return time.Time{}
}

// retryWrite carries out a write, as often as it takes. False: that did not work for so long.
func (c *Client) retryWrite(in lincheck.Input, timeout time.Duration) bool {
	value := in.Value
	for start := time.Now(); time.Since(start) < timeout; {
		if _, outcome := c.do(in); outcome == harness.Done {
			return true
		}
		if value != "" {
			in.Value = fmt.Sprintf("%s after %v", value, time.Since(start)) // no two writes have the same
		}
	}
	return false
}

// record notes when clients were told of a change.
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

// Check returns what was wrong, and what has happened. Call it when no client waits any more.
func (w *Waits) Check() (violations []string, summary string) {
	for _, key := range w.missed {
		violations = append(violations, fmt.Sprintf("%s has changed, and somebody who waits for it was not told within %v", key, w.Within))
	}
	if len(w.latencies) == 0 {
		return violations, "nobody has waited for a key"
	}
	slices.Sort(w.latencies)
	return violations, fmt.Sprintf("%d times somebody was told of a change: median %v, last %v after it", len(w.latencies),
		w.latencies[len(w.latencies)/2].Round(time.Millisecond), w.latencies[len(w.latencies)-1].Round(time.Millisecond))
}
