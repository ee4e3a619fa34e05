package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/clients/crowd"
	"pipelinedht/tests/harness"
)

const (
	// maxThinkTime bounds a client's random pause between requests. Without it the clients would starve the nodes
	// of CPU.
	maxThinkTime = 16 * time.Millisecond
	// failureBackoff replaces the think time after a failed request.
	failureBackoff = 50 * time.Millisecond
	// roamingClient is the lowest client ID in the history for clients that pick a random node.
	roamingClient  = 500_000
	lockTTL        = 2 * time.Second
	clientsPerLock = 3
	waitedKeys     = 3 // number of keys that are long-polled concurrently
	// notifyTimeout is how soon after a change all its waiters must be notified.
	notifyTimeout = 60 * time.Second
)

// workload runs all clients of a run. Each kind of client is in its own file, together with its checker: here in
// workload_*.go, or in package clients.
type workload struct {
	history *lincheck.History
	once    *writeOnceKeys
	hot     *hotKeys
	locks   []*clients.Lock
	waits   *clients.Waits
	crowd   *crowd.Crowd
	mirrors []*harness.Mirror

	bank     *bank
	lists    *lincheck.Lists
	groups   *keyGroups
	counters *idempotentCounters
	hidden   *hiddenKeys
	trees    treeListings
	points   *restorePoints

	hasHotKeyDecided atomic.Bool // a node has reported that a contended key decided a transaction

	clusterID       string // sent in the DHT-Cluster header
	seed            uint64
	dir             string // for backups
	hasLargeDataSet bool   // the cluster is too large for frequent full backups
	smallValuesOnly bool   // large values would fill a nearly full cluster
	ctx             context.Context
	cancel          context.CancelFunc
	running         sync.WaitGroup

	mu              sync.Mutex // guards the following
	members         []*member
	count           counts
	invalid         []string // samples of responses that violate the API contract
	healthyFailures []string // samples of failures through healthy nodes
}

// counts tallies requests by outcome.
type counts struct {
	done, failed, unknown int
	failedHealthy         int                // failed or unknown requests that went through healthy nodes
	txns                  lincheck.TxnCounts // the requests that were transactions
}

func newWorkload(seed uint64) *workload {
	w := &workload{
		history:  lincheck.NewHistory(),
		once:     &writeOnceKeys{outcomes: make(map[string]writeOutcome)},
		hot:      newHotKeys(),
		locks:    []*clients.Lock{{Key: "lock-1", TTL: lockTTL, MinTTL: lockTTL}, {Key: "lock-2", TTL: lockTTL, MinTTL: lockTTL}},
		waits:    &clients.Waits{NotifyTimeout: notifyTimeout},
		bank:     newBank(),
		lists:    lincheck.NewLists(txnPrefix+"list-", listKeys),
		groups:   newKeyGroups(txnPrefix + "group-"),
		counters: newIdempotentCounters(),
		hidden:   &hiddenKeys{mirror: harness.NewMirror(hiddenPrefix)},
		seed:     seed,
	}
	w.mirrors = []*harness.Mirror{harness.NewMirror(oncePrefix), harness.NewMirror(registerPrefix), harness.NewMirror(txnPrefix), w.hidden.mirror}
	w.crowd = &crowd.Crowd{History: w.history, Prefix: crowdPrefix, Think: crowdThinkTime}
	w.ctx, w.cancel = context.WithCancel(context.Background())
	return w
}

// add starts the register clients of a new member. It must not be called after stop.
func (w *workload) add(m *member) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for j := range clientsPerNode {
		id := len(w.members)*clientsPerNode + j
		w.running.Go(func() { w.runRegisterClient(id, m) })
	}
	w.members = append(w.members, m)
}

// start creates the bank's accounts through the given member, and starts the clients that pick a random node.
func (w *workload) start(through *member) error {
	ring, err := through.Ring()
	if err != nil {
		return err
	}
	w.clusterID = ring.Cluster
	w.points = w.newRestorePoints()
	if err := w.transact(through, w.bank.Opening()); err != nil {
		return fmt.Errorf("open the bank: %w", err)
	}

	var next uint64
	run := func(count int, use func(context.Context, *clients.Client)) {
		for range count {
			next++
			c := &clients.Client{Rand: harness.Rand(w.seed, 2000+next), Send: w.send}
			w.running.Go(func() { use(w.ctx, c) })
		}
	}

	run(onceWriters, w.writeKeys)
	run(waitedKeys, w.waits.Run)
	for _, lock := range w.locks {
		run(clientsPerLock, lock.Run)
	}
	for _, mirror := range w.mirrors {
		run(1, func(ctx context.Context, c *clients.Client) { w.runWatcher(ctx, mirror, c.Rand) })
	}

	run(adders, w.addToCounter)
	run(1, w.writeSkewed)
	run(bankClients, w.transacting(w.bank.step))
	run(1, w.runAuditor)
	run(listClients, w.transacting(w.lists.Step))
	run(groupClients, w.transacting(w.groups.Step))
	run(1, w.transacting(w.groups.Chase))
	run(counterClients, w.runCounterClient)
	run(1, inBursts(w.rush))

	run(1, w.backUpBank)
	run(1, w.probeHiddenKeys)
	run(1, w.runTrees)
	run(1, w.addPoints)
	run(1, w.runCrowd)
	return nil
}

// stop stops the clients and waits for them. It is idempotent.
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

// record counts the outcome of a request. stayedHealthy says that no fault affected the node during the request.
func (w *workload) record(m *member, stayedHealthy bool, outcome harness.Outcome, err error) {
	w.mu.Lock()
	defer w.mu.Unlock()

	add := func(to *[]string) {
		const maxSamples = 40
		if len(*to) < maxSamples {
			*to = append(*to, fmt.Sprintf("%v: through %s: %v: %v", w.history.Now(), m.Name, outcome, err))
		}
	}

	switch outcome {
	case harness.Done:
		w.count.done++
		return
	case harness.Failed:
		w.count.failed++
	case harness.Invalid:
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

// think pauses a client after a request.
func think(rng *rand.Rand, outcome harness.Outcome) {
	d := time.Duration(rng.Int64N(int64(maxThinkTime)))
	if outcome != harness.Done {
		d = failureBackoff
	}
	<-time.After(d)
}

// withRandomMember picks a random node, and calls f if it is open to clients. allowed is cancelled when the node is
// about to leave; f must then abandon any long poll or watch.
func (w *workload) withRandomMember(rng *rand.Rand, f func(allowed context.Context, m *member)) {
	w.mu.Lock()
	m := w.members[rng.IntN(len(w.members))]
	w.mu.Unlock()
	if done, ok := m.tryAcquire(); ok {
		defer done()
		f(m.allowed, m)
	}
}

// contextOfBoth returns a context that is done when either is.
func contextOfBoth(ctx, other context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(ctx)
	stop := context.AfterFunc(other, cancel)
	return ctx, func() {
		stop()
		cancel()
	}
}

// send implements clients.Client.Send.
func (w *workload) send(ctx context.Context, c *clients.Client, in lincheck.Input) (out lincheck.Output, outcome harness.Outcome) {
	outcome = harness.Failed
	w.withRandomMember(c.Rand, func(allowed context.Context, m *member) {
		ctx, cancel := contextOfBoth(ctx, allowed)
		defer cancel()

		stayedHealthy := m.trackHealth()
		reply, got, err := harness.SendContext(ctx, w.history, roamingClient+c.Rand.IntN(100), m.sharedClient, in)
		out, outcome = reply.Output, got
		if ctx.Err() == nil {
			w.record(m, stayedHealthy(), got, err)
		}
	})

	think(c.Rand, outcome)
	return out, outcome
}

// sendUnrecorded sends a request through a random node without recording it in the history, and then pauses.
func (w *workload) sendUnrecorded(rng *rand.Rand, in lincheck.Input) (body string, outcome harness.Outcome) {
	outcome = harness.Failed
	w.withRandomMember(rng, func(_ context.Context, m *member) {
		stayedHealthy := m.trackHealth()
		reply, got, err := m.sharedClient.Send(in)
		body, outcome = reply.Value, got
		w.record(m, stayedHealthy(), outcome, err)
	})
	think(rng, outcome)
	return body, outcome
}
