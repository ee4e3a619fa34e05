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

// RegisterWorkload runs clients that read and write registers through the current members of a cluster, and records
// the history. verify checks that every key was linearizable and that no request failed.
//
// A leaver gets requests until its leave has returned. Its last responses may come from the standalone node that it
// has become, whose ring versions restart at 1. So a response with a lower ring version than at the start of the leave
// says nothing about the cluster. Such a write reaches the cluster with the next join unless it has been overwritten,
// so its outcome is unknown. A leaver gets no conditional writes, because a standalone node evaluates them against its
// own keys.
type RegisterWorkload struct {
	t       harness.T
	rng     *rand.Rand // of the test's goroutine
	history *lincheck.History
	running sync.WaitGroup
	stopped context.Context
	stop    func() // stops the clients and waits for them; idempotent

	mu        sync.RWMutex // read-locked during each request; guards members
	members   []*member
	outsiders []*harness.Node // may join later; owned by the test's goroutine

	ackedWrites atomic.Int64
	stopsNodes  atomic.Bool // the test has stopped a node

	failuresMu sync.Mutex
	failures   []string
}

// member is one membership of a node, from its join to its leave.
type member struct {
	*harness.Node
	// leaveVersion is the ring version at the start of the leave, and 0 before. Clients load it again after the
	// response, because the leave may start during a request.
	leaveVersion atomic.Uint64
}

// StartRegisterWorkload starts clients against the nodes in. The nodes out may join later.
func StartRegisterWorkload(t harness.T, in, out []*harness.Node) *RegisterWorkload {
	t.Helper()
	seed := soak.Seed(t)
	w := &RegisterWorkload{t: t, rng: harness.Rand(seed, 0), history: lincheck.NewHistory(), outsiders: out}
	for _, n := range in {
		w.members = append(w.members, &member{Node: n})
	}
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
		if to.leaveVersion.Load() > 0 { // a leaver may evaluate the condition against the keys that it keeps
			in = in.Unconditional()
		}
		start := w.history.Now()
		reply, outcome, err := to.Send(in)
		out := reply.Output
		if outcome == harness.Done && in.Kind == lincheck.Write {
			w.ackedWrites.Add(1)
		}
		// A node that stops or leaves ends its long polls.
		drained := in.Wait > 0 && outcome == harness.Failed && (w.stopsNodes.Load() || to.leaveVersion.Load() > 0)
		if outcome != harness.Done && !drained {
			w.failuresMu.Lock()
			w.failures = append(w.failures, fmt.Sprintf("%v: through %s (leaving: %t): %+v: %v", w.history.Now(), to.Name, to.leaveVersion.Load() > 0, in, err))
			w.failuresMu.Unlock()
		}
		if outcome != harness.Done || reply.RingVersion < to.leaveVersion.Load() {
			out = lincheck.Output{Unknown: true}
			in = in.Unconditional() // a standalone node may have evaluated the condition
		}
		w.history.Record(id, in, out, start)
		if out.Tag != "" {
			tags[in.Key] = out.Tag
		}
		w.mu.RUnlock()
		time.Sleep(thinkTime)
	}
}

const registerKeys = 12

// thinkTime is a client's pause between two requests. Without one, a test would take all CPU for as long as it waits
// for a node. The soak does that.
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
func (w *RegisterWorkload) Verify() *harness.Ring {
	w.t.Helper()
	w.AwaitTraffic()
	w.stop()
	all, _ := w.history.Size()
	w.t.Logf("%d operations on %d keys in %v", all, registerKeys, w.history.Now().Round(time.Millisecond))
	var nodes []*harness.Node
	for _, one := range w.members {
		nodes = append(nodes, one.Node)
	}
	ring := harness.AwaitSettled(w.t, nodes)
	harness.CheckPeers(w.t, nodes...)
	if len(w.failures) > 0 {
		w.t.Errorf("%d requests failed, such as %q", len(w.failures), w.failures[:min(10, len(w.failures))])
	}
	harness.CheckHistory(w.t, w.history)
	return ring
}

// Join joins a random outsider through a random member.
func (w *RegisterWorkload) Join() {
	w.t.Helper()
	at := w.rng.IntN(len(w.outsiders))
	joiner := w.outsiders[at]
	harness.Must(w.t, joiner.Join(w.members[w.rng.IntN(len(w.members))].Contact()))
	w.outsiders = slices.Delete(w.outsiders, at, at+1)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.members = append(w.members, &member{Node: joiner})
}

// Leave makes a random member leave.
func (w *RegisterWorkload) Leave() {
	w.t.Helper()
	at := w.rng.IntN(len(w.members))
	leaver := w.members[at]
	before, err := leaver.Ring()
	harness.Must(w.t, err)
	leaver.leaveVersion.Store(before.Version)
	harness.Must(w.t, leaver.Leave())
	w.mu.Lock()
	w.members = slices.Delete(w.members, at, at+1)
	w.mu.Unlock()
	w.outsiders = append(w.outsiders, leaver.Node)
	after, err := leaver.Ring()
	harness.Must(w.t, err)
	if after.Version >= before.Version {
		w.t.Fatalf("%s alone is at ring version %d, not below %d: its responses cannot be distinguished from the cluster's",
			leaver.Name, after.Version, before.Version)
	}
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
	w.members = slices.DeleteFunc(w.members, func(one *member) bool { return one.Node == n })
}

// Admit resumes sending requests to a node once it is ready.
func (w *RegisterWorkload) Admit(n *harness.Node) {
	w.t.Helper()
	harness.Await(w.t, 40*time.Second, n.Name+" has caught up", n.CheckReady)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.members = append(w.members, &member{Node: n})
}

// Size returns how many nodes are members, and how many may still join.
func (w *RegisterWorkload) Size() (members, outsiders int) { return len(w.members), len(w.outsiders) }
