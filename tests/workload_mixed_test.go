package tests

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// mixedWorkload extends registerWorkload with listings, batches, a watch and a lock, for tests of rolling restarts.
// No request may fail, and no write may be lost.
type mixedWorkload struct {
	*registerWorkload
	nodes  []*harness.Node
	stable harness.Pairs   // these keys never change
	mirror *harness.Mirror // of the registers
	lock   clients.Lock
}

func startMixedWorkload(t *testing.T, nodes []*harness.Node) *mixedWorkload {
	t.Helper()
	w := &mixedWorkload{
		nodes:  nodes,
		stable: harness.NumberedPairs("kept", 300),
		mirror: harness.NewMirror("register-"),
		lock:   clients.Lock{Key: "lock", TTL: 2 * time.Second, MinTTL: 2 * time.Second},
	}
	harness.Load(t, w.stable, nodes...)
	w.registerWorkload = startRegisterWorkload(t, slices.Clone(nodes), nil)
	startWatch(t, w.mirror, nodes...)
	seed := soak.Seed(t)
	for i, job := range []func(*rand.Rand){w.list, w.batch, w.useLock, w.useLock} {
		rng := harness.Rand(seed, uint64(i)+100)
		w.running.Go(func() { job(rng) })
	}
	return w
}

// send sends a request to a random member, and records a failure.
func (w *mixedWorkload) send(rng *rand.Rand, what string, request func(n *harness.Node) error) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	n := w.members[rng.IntN(len(w.members))].Node
	if err := request(n); err != nil {
		w.failuresMu.Lock()
		defer w.failuresMu.Unlock()
		w.failures = append(w.failures, fmt.Sprintf("%v: %s through %s: %v", w.history.Now(), what, n.Name, err))
	}
}

// list lists the stable keys in a loop.
func (w *mixedWorkload) list(rng *rand.Rand) {
	want := strings.Join(w.stable.Keys(), "\n") + "\n"
	for w.stopped.Err() == nil {
		w.send(rng, "list", func(n *harness.Node) error {
			resp, err := n.Do("GET", "/db?prefix=kept-", nil)
			if got := strings.ReplaceAll(resp.Body, "\r", ""); err == nil && got != want {
				err = fmt.Errorf("got %d bytes, want %d: %q", len(got), len(want), got)
			}
			return err
		})
		time.Sleep(20 * time.Millisecond) // a listing scans every partition, and other tests need the CPU too
	}
}

// batch sends batches of register operations in a loop.
func (w *mixedWorkload) batch(rng *rand.Rand) {
	const client = 100
	for n := 0; w.stopped.Err() == nil; n++ {
		var all []lincheck.Input
		for i := range 5 {
			key := fmt.Sprintf("register-%02d", (n+i)%registerKeys)
			in := lincheck.Random(rng, key, "", fmt.Sprintf("line %d of batch %d", i, n))
			if harness.CanBatch(in) {
				all = append(all, in)
			}
		}
		w.send(rng, "batch", func(n *harness.Node) error {
			start := w.history.Now()
			replies, outcomes, err := n.SendBatch(all)
			for i, in := range all {
				if outcomes[i] != harness.Done {
					replies[i].Output = lincheck.Output{Unknown: true}
					err = fmt.Errorf("%+v: %v, %w", in, outcomes[i], err)
				}
				w.history.Record(client+i, in, replies[i].Output, start)
			}
			return err
		})
	}
}

// useLock acquires the lock and changes what it guards, in a loop.
func (w *mixedWorkload) useLock(rng *rand.Rand) {
	w.lock.Run(w.stopped, &clients.Client{Rand: rng, Send: func(
		ctx context.Context, c *clients.Client, in lincheck.Input,
	) (out lincheck.Output, outcome harness.Outcome) {
		w.send(c.Rand, "lock", func(n *harness.Node) error {
			reply, sendOutcome, err := harness.SendContext(ctx, w.history, 200, n.Client, in)
			out, outcome = reply.Output, sendOutcome
			if sendOutcome == harness.Failed && in.Wait > 0 {
				return nil // a stopping node ends its long polls
			}
			return err
		})
		return out, outcome
	}})
}

// verify extends registerWorkload.verify to the other clients.
func (w *mixedWorkload) verify() {
	t := w.t
	t.Helper()
	w.registerWorkload.verify()
	harness.VerifyValues(t, w.stable, w.nodes...)
	wrong, summary := w.lock.Check()
	t.Log(summary)
	harness.Await(t, time.Minute, "the mirror equals the table", func() error { return w.mirror.Compare(w.nodes[0].Client) })
	events, _, outOfOrder := w.mirror.Received()
	t.Logf("the watch had %d events", events)
	for _, text := range append(wrong, outOfOrder...) {
		t.Error(text)
	}
}
