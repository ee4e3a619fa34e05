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
	// pause is the longest time between two requests of a client. Without it, the clients would take the
	// machine from the nodes.
	pause = 16 * time.Millisecond
	// failedPause follows a request that failed.
	failedPause = 50 * time.Millisecond
	// anyClient is the number, in the history, of the first client that asks any node.
	anyClient  = 500_000
	lockTTL    = 2 * time.Second
	lockOwners = 3 // clients that want each lock
	waitedKeys = 3 // at a time
	// toldWithin is how long after a change all clients that wait for it must be told.
	toldWithin = 60 * time.Second
)

// traffic has the clients of a run. Each kind has its own file, here or in package clients. The file says
// what they do, and judges the answers that they got.
type traffic struct {
	history *lincheck.History
	once    *once
	hot     *hot
	locks   []*clients.Lock
	waits   *clients.Waits
	copies  []*harness.Mirror

	seed    uint64
	sparing bool // clients write no large values, which would fill the nodes
	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	mu      sync.Mutex // guards the following
	members []*member
	count   counts
	odd     []string // answers that the contract does not have
	samples []string // of failures through nodes without a fault
}

// counts has the outcomes of requests.
type counts struct {
	done, failed, unknown int
	failedWell            int // of failed and unknown: through nodes without a fault
}

func newTraffic(seed uint64) *traffic {
	t := &traffic{
		history: lincheck.NewHistory(),
		once:    &once{fates: make(map[string]fate)},
		hot:     newHot(),
		locks:   []*clients.Lock{{Key: "lock-1", TTL: lockTTL, MinTTL: lockTTL}, {Key: "lock-2", TTL: lockTTL, MinTTL: lockTTL}},
		waits:   &clients.Waits{Within: toldWithin},
		copies:  []*harness.Mirror{harness.NewMirror(oncePrefix), harness.NewMirror(registerPrefix)},
		seed:    seed,
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	return t
}

// add starts the clients of one more node. It must not be called after stop.
func (t *traffic) add(m *member) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for j := range clientsPerNode {
		id := len(t.members)*clientsPerNode + j
		t.running.Go(func() { t.useRegisters(id, m) })
	}
	t.members = append(t.members, m)
}

// start starts the clients that ask any node. There must be one.
func (t *traffic) start() {
	var next uint64
	run := func(count int, use func(context.Context, *clients.Client)) {
		for range count {
			next++
			c := &clients.Client{Rand: harness.Rand(t.seed, 2000+next), Send: t.ask}
			t.running.Go(func() { use(t.ctx, c) })
		}
	}
	run(onceWriters, t.writeKeys)
	run(waitedKeys, t.waits.Use)
	for _, lock := range t.locks {
		run(lockOwners, lock.Use)
	}
	for _, copied := range t.copies {
		run(1, func(ctx context.Context, c *clients.Client) { t.follow(ctx, copied, c.Rand) })
	}
	run(adders, t.addToCounter)
	run(1, t.writeSkewed)
}

// stop stops the clients and waits for them. It may be called again.
func (t *traffic) stop() {
	t.cancel()
	t.running.Wait()
}

// counted returns the outcomes of all requests so far.
func (t *traffic) counted() counts {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}

// note counts an answer. unharmed: the node had no fault from the call to the answer.
func (t *traffic) note(m *member, unharmed bool, v harness.Outcome, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	add := func(to *[]string) {
		if len(*to) < 40 {
			*to = append(*to, fmt.Sprintf("%v: through %s: %v: %v", t.history.Now(), m.Name, v, err))
		}
	}
	switch v {
	case harness.Done:
		t.count.done++
		return
	case harness.Failed:
		t.count.failed++
	case harness.Odd:
		add(&t.odd)
		fallthrough
	default:
		t.count.unknown++
	}
	if unharmed {
		t.count.failedWell++
		add(&t.samples)
	}
}

// rest is the pause of a client after a request.
func rest(rng *rand.Rand, v harness.Outcome) {
	d := time.Duration(rng.Int64N(int64(pause)))
	if v != harness.Done {
		d = failedPause
	}
	<-time.After(d)
}

// visit calls f with a random node, if clients may ask it now. stay ends when the node is about to leave.
// Then f must not wait for an answer any more.
func (t *traffic) visit(rng *rand.Rand, f func(stay context.Context, m *member)) {
	t.mu.Lock()
	m := t.members[rng.IntN(len(t.members))]
	t.mu.Unlock()
	if done, ok := m.tryUse(); ok {
		defer done()
		f(m.stay, m)
	}
}

// ask implements clients.Client.
func (t *traffic) ask(ctx context.Context, c *clients.Client, in lincheck.Input) (out lincheck.Output, v harness.Outcome) {
	v = harness.Failed
	t.visit(c.Rand, func(stay context.Context, m *member) {
		ctx, hangUp := context.WithCancel(ctx)
		defer hangUp()
		defer context.AfterFunc(stay, hangUp)()
		unharmed := m.watch()
		reply, verdict, err := harness.SendContext(ctx, t.history, anyClient+c.Rand.IntN(100), m.anybody, in)
		if out, v = reply.Output, verdict; ctx.Err() == nil {
			t.note(m, unharmed(), verdict, err)
		}
	})
	rest(c.Rand, v)
	return out, v
}
