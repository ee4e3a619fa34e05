package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// MixedWorkload extends RegisterWorkload with listings, batches, watches and a lock, for tests of rolling restarts.
// No request may fail, and no write may be lost.
type MixedWorkload struct {
	*RegisterWorkload
	nodes   []*harness.Node
	stable  harness.Pairs     // these keys never change
	mirrors []*harness.Mirror // some watch all registers, and others a single one
	lock    Lock
}

func StartMixedWorkload(t harness.T, nodes []*harness.Node) *MixedWorkload {
	t.Helper()
	w := &MixedWorkload{
		nodes:  nodes,
		stable: harness.NumberedPairs("kept", 300),
		lock:   Lock{Key: "lock", TTL: 2 * time.Second, MinTTL: 2 * time.Second},
	}

	harness.Load(t, w.stable, nodes...)
	w.RegisterWorkload = StartRegisterWorkload(t, nodes)
	for i := range nodes {
		for _, prefix := range []string{"register-", "register-00", "register-00", "register-02"} {
			mirror := harness.NewMirror(prefix)
			w.mirrors = append(w.mirrors, mirror)
			StartWatch(t, mirror, slices.Concat(nodes[i:], nodes[:i])...)
		}
	}

	seed := soak.Seed(t)
	for i, job := range []func(*rand.Rand){w.list, w.batch, w.useLock, w.useLock} {
		rng := harness.Rand(seed, uint64(i)+100)
		w.running.Go(func() { job(rng) })
	}
	return w
}

// send sends a request to a random member, and records the error if it fails.
func (w *MixedWorkload) send(rng *rand.Rand, what string, request func(n *harness.Node) error) {
	time.Sleep(thinkTime)
	w.mu.RLock()
	defer w.mu.RUnlock()
	n := w.members[rng.IntN(len(w.members))]
	if err := request(n); err != nil {
		w.fail(what, n, err)
	}
}

// list lists the stable keys in a loop.
func (w *MixedWorkload) list(rng *rand.Rand) {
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
func (w *MixedWorkload) batch(rng *rand.Rand) {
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

// useLock runs one client of the lock workload until the workload stops.
func (w *MixedWorkload) useLock(rng *rand.Rand) {
	w.lock.Run(w.stopped, &Client{Rand: rng, Send: func(
		ctx context.Context, c *Client, in lincheck.Input,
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

// Verify stops the clients and runs the checks of RegisterWorkload.Verify. It also checks the stable keys, the lock,
// and the events that each watch received.
func (w *MixedWorkload) Verify() {
	t := w.t
	t.Helper()
	w.RegisterWorkload.Verify()
	harness.VerifyValues(t, w.stable, w.nodes...)
	wrong, summary := w.lock.Check()
	t.Logf("%s", summary)
	for _, mirror := range w.mirrors {
		harness.Await(t, time.Minute, "a mirror equals the table", func() error { return mirror.Compare(w.nodes[0].Client) })
		events, _, outOfOrder := mirror.Received()
		t.Logf("a watch had %d events", events)
		wrong = append(wrong, outOfOrder...)
	}

	for _, text := range wrong {
		t.Errorf("%v", text)
	}
}

// AddClient adds a client that sends request to one random member after another, until the workload stops.
func (w *MixedWorkload) AddClient(what string, request func(n *harness.Node) error) {
	rng := harness.Rand(soak.Seed(w.t), 300)
	w.running.Go(func() {
		for w.stopped.Err() == nil {
			w.send(rng, what, request)
		}
	})
}

// StartWatch keeps a mirror up to date until the test ends. When the watch breaks, it resumes on the next node.
func StartWatch(t harness.T, mirror *harness.Mirror, nodes ...*harness.Node) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	t.Cleanup(func() { cancel(); <-done })
	go func() {
		defer close(done)
		for i := 0; ctx.Err() == nil; i++ {
			_ = mirror.Follow(ctx, nodes[i%len(nodes)].Client) // fails when the node is killed
		}
	}()
}
