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
	times     []time.Duration
	forgotten []string // keys with a change that a waiting client was not told
}

// waiters is how many clients wait for a key.
const waiters = 3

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
		out, verdict := c.do(first)
		if verdict != harness.Done {
			return
		}
		wait.Tag = out.Tag
	}
	waiting, giveUp := context.WithCancel(context.Background())
	var running sync.WaitGroup
	defer running.Wait()
	defer giveUp()
	told := make([]time.Time, waiters)
	for i := range told {
		one := c.another()
		running.Go(func() { told[i] = one.await(waiting, wait) })
	}
	sleep(ctx, c.upTo(3*time.Second))
	if kind != 2 && !c.insist(change, w.Within) {
		return // the cluster is stuck
	}
	changed := time.Now()
	if kind == 2 {
		changed = changed.Add(first.TTL)
	}
	defer time.AfterFunc(time.Until(changed)+w.Within, giveUp).Stop()
	running.Wait()
	w.note(key, changed, told)
}

// await asks until the answer is not in vain, and returns when that came. Zero: ctx has ended before.
func (c *Client) await(ctx context.Context, in lincheck.Input) time.Time {
	for ctx.Err() == nil {
		out, verdict := c.Send(ctx, c, in)
		if verdict == harness.Done && (out.Found || in.Tag != "") && out.Tag != in.Tag {
			return time.Now()
		}
	}
	return time.Time{}
}

// insist carries out a write, as often as it takes. False: that did not work for so long.
func (c *Client) insist(in lincheck.Input, within time.Duration) bool {
	value := in.Value
	for begun := time.Now(); time.Since(begun) < within; {
		if _, verdict := c.do(in); verdict == harness.Done {
			return true
		}
		if value != "" {
			in.Value = fmt.Sprintf("%s after %v", value, time.Since(begun)) // no two writes have the same
		}
	}
	return false
}

// note notes when clients were told of a change.
func (w *Waits) note(key string, changed time.Time, told []time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, at := range told {
		if at.IsZero() {
			w.forgotten = append(w.forgotten, key)
		} else {
			w.times = append(w.times, max(0, at.Sub(changed)))
		}
	}
}

// Check returns what was wrong, and what has happened. Call it when no client waits any more.
func (w *Waits) Check() (wrong []string, summary string) {
	for _, key := range w.forgotten {
		wrong = append(wrong, fmt.Sprintf("%s has changed, and somebody who waits for it was not told within %v", key, w.Within))
	}
	if len(w.times) == 0 {
		return wrong, "nobody has waited for a key"
	}
	slices.Sort(w.times)
	return wrong, fmt.Sprintf("%d times somebody was told of a change: median %v, last %v after it", len(w.times),
		w.times[len(w.times)/2].Round(time.Millisecond), w.times[len(w.times)-1].Round(time.Millisecond))
}
