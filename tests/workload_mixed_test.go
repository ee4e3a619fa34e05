package tests

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// work has clients that use everything while nodes are restarted: the registers of members, and also lists,
// batches, a feed and a lock. None of their requests may fail, and no write may be lost.
type work struct {
	*members
	nodes []*harness.Node
	kept  harness.Pairs   // these keys never change
	feed  *harness.Mirror // of the registers
	lock  clients.Lock
}

// startWork starts the clients of a cluster.
func startWork(t *testing.T, nodes []*harness.Node) *work {
	t.Helper()
	w := &work{
		nodes: nodes,
		kept:  harness.Numbered("kept", 300),
		feed:  harness.NewMirror("register-"),
		lock:  clients.Lock{Key: "lock", TTL: 2 * time.Second, MinTTL: 2 * time.Second},
	}
	harness.Load(t, w.kept, nodes...)
	w.members = startMembers(t, slices.Clone(nodes), nil)
	follow(t, w.feed, nodes...)
	seed := harness.Seed(t)
	for i, job := range []func(*rand.Rand){w.list, w.batch, w.useLock, w.useLock} {
		rng := harness.Rand(seed, uint64(i)+100)
		w.running.Go(func() { job(rng) })
	}
	return w
}

// ask sends a request to a random member, and notes a failure.
func (w *work) ask(rng *rand.Rand, what string, request func(n *harness.Node) error) {
	w.mu.RLock()
	defer w.mu.RUnlock()
	n := w.all[rng.IntN(len(w.all))].Node
	if err := request(n); err != nil {
		w.faultsMu.Lock()
		defer w.faultsMu.Unlock()
		w.faults = append(w.faults, fmt.Sprintf("%v: %s through %s: %v", w.history.Now(), what, n.Name, err))
	}
}

// list lists the keys that never change, again and again.
func (w *work) list(rng *rand.Rand) {
	want := strings.Join(w.kept.Keys(), "\n") + "\n"
	for w.stopped.Err() == nil {
		w.ask(rng, "list", func(n *harness.Node) error {
			a, err := n.Do("GET", "/db?prefix=kept-", nil)
			if got := strings.ReplaceAll(a.Body, "\r", ""); err == nil && got != want {
				err = fmt.Errorf("got %d bytes, want %d: %q", len(got), len(want), got)
			}
			return err
		})
		time.Sleep(20 * time.Millisecond) // A list asks every partition, and other tests need the CPU too.
	}
}

// batch sends several requests for registers at once.
func (w *work) batch(rng *rand.Rand) {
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
		w.ask(rng, "batch", func(n *harness.Node) error {
			called := w.history.Now()
			replies, verdicts, err := n.SendBatch(all)
			for i, in := range all {
				if verdicts[i] != harness.Done {
					replies[i].Output = lincheck.Output{Unknown: true}
					err = fmt.Errorf("%+v: %v, %w", in, verdicts[i], err)
				}
				w.history.Record(client+i, in, replies[i].Output, called)
			}
			return err
		})
	}
}

// useLock takes the lock, and changes what it guards, again and again.
func (w *work) useLock(rng *rand.Rand) {
	w.lock.Use(w.stopped, &clients.Client{Rand: rng, Send: func(
		ctx context.Context, c *clients.Client, in lincheck.Input,
	) (out lincheck.Output, verdict harness.Outcome) {
		w.ask(c.Rand, "lock", func(n *harness.Node) error {
			reply, how, err := harness.SendContext(ctx, w.history, 200, n.Client, in)
			out, verdict = reply.Output, how
			if how == harness.Failed && in.Wait > 0 {
				return nil // a node that stops ends the requests that wait
			}
			return err
		})
		return out, verdict
	}})
}

// judge is members.judge for everything that the clients did.
func (w *work) judge() {
	t := w.t
	t.Helper()
	w.members.judge()
	harness.VerifyValues(t, w.kept, w.nodes...)
	wrong, summary := w.lock.Check()
	t.Log(summary)
	harness.Await(t, time.Minute, "the feed has told of all", func() error { return w.feed.Compare(w.nodes[0].Client) })
	events, _, outOfOrder := w.feed.Received()
	t.Logf("the feed had %d events", events)
	for _, text := range append(wrong, outOfOrder...) {
		t.Error(text)
	}
}
