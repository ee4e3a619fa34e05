package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

const (
	// maxThinkTime is the longest time between two requests of a client. Without it, the clients would take the
	// machine from the nodes.
	maxThinkTime = 16 * time.Millisecond
	// failureBackoff follows a request that failed.
	failureBackoff = 50 * time.Millisecond
	// roamingClient is the number, in the history, of the first client that asks any node.
	roamingClient  = 500_000
	lockTTL        = 2 * time.Second
	clientsPerLock = 3 // clients that want each lock
	waitedKeys     = 3 // at a time
	// notifyTimeout is how long after a change all clients that wait for it must be told.
	notifyTimeout = 60 * time.Second
)

// workload has the clients of a run. Each kind has its own file, here or in package clients. The file says
// what they do, and judges the answers that they got.
type workload struct {
	history *lincheck.History
	once    *writeOnceKeys
	hot     *hotKeys
	locks   []*clients.Lock
	waits   *clients.Waits
	mirrors []*harness.Mirror

	seed            uint64
	smallValuesOnly bool // clients write no large values, which would fill the nodes
	ctx             context.Context
	cancel          context.CancelFunc
	running         sync.WaitGroup

	mu              sync.Mutex // guards the following
	members         []*member
	count           counts
	invalid         []string // answers that the contract does not have
	healthyFailures []string // of failures through nodes without a fault
}

// counts has the outcomes of requests.
type counts struct {
	done, failed, unknown int
	failedHealthy         int // of failed and unknown: through nodes without a fault
}

func newWorkload(seed uint64) *workload {
	w := &workload{
		history: lincheck.NewHistory(),
		once:    &writeOnceKeys{outcomes: make(map[string]writeOutcome)},
		hot:     newHotKeys(),
		locks:   []*clients.Lock{{Key: "lock-1", TTL: lockTTL, MinTTL: lockTTL}, {Key: "lock-2", TTL: lockTTL, MinTTL: lockTTL}},
		waits:   &clients.Waits{Within: notifyTimeout},
		mirrors: []*harness.Mirror{harness.NewMirror(oncePrefix), harness.NewMirror(registerPrefix)},
		seed:    seed,
	}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	return w
}

// add starts the clients of one more node. It must not be called after stop.
func (w *workload) add(m *member) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for j := range clientsPerNode {
		id := len(w.members)*clientsPerNode + j
		w.running.Go(func() { w.runRegisterClient(id, m) })
	}
	w.members = append(w.members, m)
}

// start starts the clients that ask any node. There must be one.
func (w *workload) start() {
	var next uint64
	run := func(count int, use func(context.Context, *clients.Client)) {
		for range count {
			next++
			c := &clients.Client{Rand: harness.Rand(w.seed, 2000+next), Send: w.send}
			w.running.Go(func() { use(w.ctx, c) })
		}
	}
	run(onceWriters, w.writeKeys)
	run(waitedKeys, w.waits.Use)
	for _, lock := range w.locks {
		run(clientsPerLock, lock.Use)
	}
	for _, mirror := range w.mirrors {
		run(1, func(ctx context.Context, c *clients.Client) { w.runWatcher(ctx, mirror, c.Rand) })
	}
	run(adders, w.addToCounter)
	run(1, w.writeSkewed)
}

// stop stops the clients and waits for them. It may be called again.
func (w *workload) stop() {
	w.cancel()
	w.running.Wait()
}

// totals returns the outcomes of all requests so far.
func (w *workload) totals() counts {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.count
}

// record counts an answer. unharmed: the node had no fault from the call to the answer.
func (w *workload) record(m *member, stayedHealthy bool, outcome harness.Outcome, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	add := func(to *[]string) {
		if len(*to) < 40 {
			*to = append(*to, fmt.Sprintf("%v: through %s: %v: %v", w.history.Now(), m.Name, outcome, err))
		}
	}
	switch outcome {
	case harness.Done:
		w.count.done++
		return
	case harness.Failed:
		w.count.failed++
	case harness.Odd:
		add(&w.invalid)
		fallthrough
	default:
		w.count.unknown++
	}
	if stayedHealthy {
		w.count.failedHealthy++
		add(&w.healthyFailures)
	}
}

// think is the pause of a client after a request.
func think(rng *rand.Rand, outcome harness.Outcome) {
	d := time.Duration(rng.Int64N(int64(maxThinkTime)))
	if outcome != harness.Done {
		d = failureBackoff
	}
	<-time.After(d)
}

// withRandomMember calls f with a random node, if clients may ask it now. stay ends when the node is about to leave.
// Then f must not wait for an answer any more.
func (w *workload) withRandomMember(rng *rand.Rand, f func(allowed context.Context, m *member)) {
	w.mu.Lock()
	m := w.members[rng.IntN(len(w.members))]
	w.mu.Unlock()
	if done, ok := m.tryAcquire(); ok {
		defer done()
		f(m.allowed, m)
	}
}

// send implements clients.Client.
func (w *workload) send(ctx context.Context, c *clients.Client, in lincheck.Input) (out lincheck.Output, outcome harness.Outcome) {
	outcome = harness.Failed
	w.withRandomMember(c.Rand, func(allowed context.Context, m *member) {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(allowed, cancel)()
		stayedHealthy := m.trackHealth()
		reply, got, err := harness.SendContext(ctx, w.history, roamingClient+c.Rand.IntN(100), m.sharedClient, in)
		if out, outcome = reply.Output, got; ctx.Err() == nil {
			w.record(m, stayedHealthy(), got, err)
		}
	})
	think(c.Rand, outcome)
	return out, outcome
}
