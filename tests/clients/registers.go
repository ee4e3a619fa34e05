package clients

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// RegisterWorkload runs clients that read and write a few keys (registers) through the current members of a cluster,
// and records the history. Verify checks that every key was linearizable and that no request failed.
type RegisterWorkload struct {
	t       harness.T
	history *lincheck.History
	running sync.WaitGroup
	stopped context.Context
	stop    func() // stops the clients and waits for them; idempotent

	mu      sync.RWMutex // read-locked during each request; guards members
	members []*harness.Node

	ackedWrites atomic.Int64
	stopsNodes  atomic.Bool // the test has stopped a node

	failuresMu sync.Mutex
	failures   []string
}

func StartRegisterWorkload(t harness.T, nodes []*harness.Node) *RegisterWorkload {
	t.Helper()
	seed := soak.Seed(t)
	w := &RegisterWorkload{t: t, history: lincheck.NewHistory(), members: slices.Clone(nodes)}
	var cancel context.CancelFunc
	w.stopped, cancel = context.WithCancel(context.Background())
	w.stop = func() { cancel(); w.running.Wait() }
	t.Cleanup(w.stop)
	for id := range 8 {
		rng := harness.Rand(seed, uint64(id)+1)
		w.running.Go(func() { w.runClient(id, rng) })
	}
	return w
}

// runClient sends one request after another to random members.
func (w *RegisterWorkload) runClient(id int, rng *rand.Rand) {
	tags := make(map[string]string) // the last ETag seen for each key
	for n := 0; w.stopped.Err() == nil; n++ {
		w.mu.RLock()
		to := w.members[rng.IntN(len(w.members))]
		key := fmt.Sprintf("register-%02d", rng.IntN(registerKeys))
		in := lincheck.Random(rng, key, tags[key], fmt.Sprintf("%d of client %d", n, id))

		start := w.history.Now()
		reply, outcome, err := to.Send(in)
		out := reply.Output
		if outcome == harness.Done && in.Kind == lincheck.Write {
			w.ackedWrites.Add(1)
		}

		// A node that stops ends its long polls.
		drained := in.Wait > 0 && outcome == harness.Failed && w.stopsNodes.Load()
		if outcome != harness.Done && !drained {
			w.fail(fmt.Sprintf("%+v", in), to, err)
		}

		if outcome != harness.Failed {
			w.history.Record(id, in, out, start)
		}
		if out.Tag != "" {
			tags[in.Key] = out.Tag
		}
		w.mu.RUnlock()
		time.Sleep(thinkTime)
	}
}

func (w *RegisterWorkload) fail(what string, through *harness.Node, err error) {
	w.failuresMu.Lock()
	defer w.failuresMu.Unlock()
	w.failures = append(w.failures, fmt.Sprintf("%v: %s through %s: %v", w.history.Now(), what, through.Name, err))
}

const registerKeys = 12

// thinkTime is a client's pause between requests. It keeps the clients from using all the CPU while a test waits for a
// node. Soak runs have no pause.
var thinkTime = soak.Size(5*time.Millisecond, 0)

// AwaitTraffic waits until the clients have completed another round of operations, including a write.
func (w *RegisterWorkload) AwaitTraffic() {
	w.t.Helper()
	before, _ := w.history.Size()
	want, written := before+soak.Size(300, 1000), w.ackedWrites.Load()
	harness.Await(w.t, 40*time.Second, "clients make progress", func() error {
		if n, _ := w.history.Size(); n < want {
			return fmt.Errorf("%d operations of %d", n, want)
		}
		if w.ackedWrites.Load() == written {
			return errors.New("no write is acknowledged")
		}
		return nil
	})
}

// Verify stops the clients. It checks that the members agree on the partition map, that no request has failed, and
// that the history is linearizable.
func (w *RegisterWorkload) Verify() {
	w.t.Helper()
	w.AwaitTraffic()
	w.stop()
	all, _ := w.history.Size()
	w.t.Logf("%d operations on %d keys in %v", all, registerKeys, w.history.Now().Round(time.Millisecond))
	harness.AwaitSettled(w.t, w.members)
	harness.CheckPeers(w.t, w.members...)
	if len(w.failures) > 0 {
		w.t.Errorf("%d requests failed, such as %q", len(w.failures), w.failures[:min(10, len(w.failures))])
	}
	harness.CheckHistory(w.t, w.history)
}

// Restart stops a node gracefully and starts it with other arguments. Clients use the other nodes meanwhile, and
// those forward to it until its handover is complete.
//
// Clients are withdrawn before the signal, as from a load balancer. HTTP/1.1 cannot close an idle connection without
// a race, and a node drains for only half a second, which a stalled test process would miss.
func (w *RegisterWorkload) Restart(n *harness.Node, args ...string) {
	w.t.Helper()
	w.AwaitTraffic()
	w.Withdraw(n)
	harness.Must(w.t, n.Stop())
	n.SetArgs(args...)
	n.Restart()
	w.Admit(n)
}

// Withdraw stops sending requests to a node that is about to stop, and returns once those in flight have completed.
func (w *RegisterWorkload) Withdraw(n *harness.Node) {
	w.stopsNodes.Store(true)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.members = harness.Without(w.members, n)
}

// Admit resumes sending requests to a node once it is ready.
func (w *RegisterWorkload) Admit(n *harness.Node) {
	w.t.Helper()
	harness.Await(w.t, 40*time.Second, n.Name+" has caught up", n.CheckReady)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.members = append(w.members, n)
}
