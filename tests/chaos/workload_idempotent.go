package chaos

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"time"

	"pipelinedht/partition/lincheck"
	"pipelinedht/partition/notify"
	"pipelinedht/tests/clients"
	"pipelinedht/tests/harness"
)

// Idempotent counters
//
// Each request adds 1 to one counter, or to both in a transaction, and has its own Idempotency-Key. It is repeated in
// three ways: a proxy abandons attempts and retries at other nodes, the client retries until it has a response, and it
// sends the request again later, perhaps after a failover or a move of the partition.

const (
	counterClients = 2
	// retryWindow is how long a request may be retried after it is first sent. Nodes remember an idempotency key for
	// five minutes.
	retryWindow = 2 * time.Minute
	// The proxy gives one attempt in abandonOneIn a random timeout below maxAbandonTimeout, which is roughly a
	// transaction's latency.
	abandonOneIn      = 3
	maxAbandonTimeout = 10 * time.Millisecond
)

var (
	// pairedCounters are incremented alone or together. The second is also the hot key of a rush, in which each of
	// rushCounters is incremented with it (workload_rush.go).
	pairedCounters = []string{txnPrefix + "counter-a", txnPrefix + "counter-b"}
	rushCounters   = clients.Accounts(txnPrefix+"counter-", 4)
	counterKeys    = slices.Concat(pairedCounters, rushCounters)
)

// increment is one request, which may be sent many times. idempotentCounters.mu guards its response.
type increment struct {
	id       string // the Idempotency-Key
	counters []string
	sent     time.Time // when the request was first sent
	response string    // ETag and body of the first response; "" until then
	original bool      // a response came without DHT-Repeated
}

// idempotentCounters checks that each request takes effect once, and always gets the same response. It is safe for
// concurrent use.
type idempotentCounters struct {
	mu         sync.Mutex
	sent       map[string]int            // requests for each counter
	sums       map[string]map[int]string // for each counter, maps a sum to the request that returned it
	repeats    int                       // responses with DHT-Repeated
	violations findings
}

func newIdempotentCounters() *idempotentCounters {
	c := &idempotentCounters{sent: make(map[string]int), sums: make(map[string]map[int]string)}
	for _, key := range counterKeys {
		c.sums[key] = make(map[int]string)
	}
	return c
}

// begin returns a new increment with the idempotency key id, and counts it as sent to each counter.
func (c *idempotentCounters) begin(id string, counters ...string) *increment {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, key := range counters {
		c.sent[key]++
	}
	return &increment{id: id, counters: counters, sent: time.Now()}
}

// record checks a successful response to inc. All responses to one request must be identical, and at most one may lack
// DHT-Repeated.
func (c *idempotentCounters) record(inc *increment, resp harness.Response) {
	c.mu.Lock()
	defer c.mu.Unlock()

	switch {
	case resp.Header.Get("DHT-Repeated") == "true":
		c.repeats++
	case inc.original:
		c.violations.addf("the request %s got two responses without DHT-Repeated", inc.id)
	default:
		inc.original = true
	}

	switch response := resp.Header.Get("ETag") + " " + resp.Body; inc.response {
	case response:
	case "":
		inc.response = response
		c.recordSums(inc, resp.Body)
	default:
		c.violations.addf("the request %s got %q, and a repeat of it %q", inc.id, inc.response, response)
	}
}

func (c *idempotentCounters) recordSums(inc *increment, body string) {
	results := []lincheck.Value{{Text: body}}
	if len(inc.counters) > 1 {
		var err error
		if results, err = harness.AtomicResults(body, len(inc.counters)); err != nil {
			c.violations.addf("the request %s: %v", inc.id, err)
		}
	}

	for i, result := range results {
		key := inc.counters[i]
		sum, _ := strconv.Atoi(result.Text)
		if other, taken := c.sums[key][sum]; taken {
			c.violations.addf("%s returned %d to the requests %s and %s", key, sum, other, inc.id)
		} else if sum < 1 || sum > c.sent[key] {
			c.violations.addf("%s is %q after %d requests", key, result.Text, c.sent[key])
		}
		c.sums[key][sum] = inc.id
	}
}

// checkFinal checks that the counters include each acknowledged increment once, and each unacknowledged increment at
// most once.
func (c *idempotentCounters) checkFinal(execute lincheck.Executor) {
	t := lincheck.ReadAll(counterKeys...)
	execute(t)
	c.mu.Lock()
	defer c.mu.Unlock()
	for i, result := range t.Results {
		key := counterKeys[i]
		if sum, _ := strconv.Atoi(result.Text); sum < len(c.sums[key]) || sum > c.sent[key] {
			c.violations.addf("%s ends with %q after %d requests, of which %d got a response", key, result.Text, c.sent[key], len(c.sums[key]))
		}
	}
}

func (c *idempotentCounters) check() (violations []string, summary string) {
	c.mu.Lock()
	defer c.mu.Unlock()

	violations = slices.Clone(c.violations)
	if c.repeats == 0 {
		violations = append(violations, "rejected: no response had DHT-Repeated")
	}

	a, b := pairedCounters[0], pairedCounters[1]
	return violations, fmt.Sprintf("the idempotent counters took %d of %d steps with a response; %d responses were repeats",
		len(c.sums[a])+len(c.sums[b]), c.sent[a]+c.sent[b], c.repeats)
}

// runCounterClient increments the counters through its own proxy until ctx is done.
func (w *workload) runCounterClient(ctx context.Context, c *clients.Client) {
	proxy := w.newRetryingProxy(c.Rand.Uint64())
	defer proxy.Close()
	client := harness.NewClient(proxy.Address())
	defer client.Close()

	var recent []*increment
	inBursts(func(rng *rand.Rand) {
		recent = slices.DeleteFunc(recent, func(inc *increment) bool { return time.Since(inc.sent) > retryWindow })
		if len(recent) > 0 && rng.IntN(3) == 0 {
			w.sendIncrement(client, recent[rng.IntN(len(recent))])
			return
		}

		counters := [][]string{pairedCounters[:1], pairedCounters[1:], pairedCounters}[rng.IntN(3)]
		inc := w.counters.begin(fmt.Sprintf("%016x", rng.Uint64()), counters...)
		recent = append(recent, inc)
		for !w.sendIncrement(client, inc) && time.Since(inc.sent) < retryWindow {
			if !notify.Sleep(ctx, failureBackoff) {
				return
			}
		}
	})(ctx, c)
}

// sendIncrement sends inc once, and reports whether the response was final, so that no retry is needed.
func (w *workload) sendIncrement(to *harness.Client, inc *increment) bool {
	path := harness.KeyPath(inc.counters[0]) + "?add=1"
	var body []byte
	headers := []string{"Idempotency-Key", inc.id, "DHT-Idempotency", "required", "DHT-Cluster", w.clusterID}
	if len(inc.counters) > 1 {
		var ops []lincheck.Op
		for _, key := range inc.counters {
			ops = append(ops, lincheck.Op{Kind: lincheck.Add, Key: key, By: 1})
		}
		path = harness.AtomicPath
		body = harness.AtomicBody(ops)
		headers = append(headers, "Content-Type", "application/x-ndjson")
	}

	resp, err := to.Do("POST", path, body, headers...)
	if err == nil {
		w.counters.record(inc, resp)
		return true
	}

	invalid := harness.OutcomeOf(resp, err) == harness.Invalid || resp.Status == http.StatusPreconditionFailed
	if invalid {
		w.counters.mu.Lock()
		defer w.counters.mu.Unlock()
		w.counters.violations.addf("the request %s: %v", inc.id, err)
	}
	return invalid
}

// newRetryingProxy returns a proxy that sends each attempt to a random node, and abandons many attempts early. An
// abandoned attempt may execute after its node has left the cluster, so requests must carry DHT-Cluster.
func (w *workload) newRetryingProxy(seed uint64) *harness.Proxy {
	var mu sync.Mutex // guards rng: a request that timed out may overlap the next one
	rng := harness.Rand(seed, 0)
	proxy := harness.NewProxy(func() (address string) { // "" makes the attempt fail
		mu.Lock()
		defer mu.Unlock()
		w.withRandomMember(rng, func(_ context.Context, m *member) { address = *m.listenAddr.Load() })
		return address
	})

	proxy.MaxAttempts = maxAttempts
	proxy.BeforeAttempt = func(attempt int, body []byte) ([]byte, time.Duration) {
		mu.Lock()
		defer mu.Unlock()
		if attempt < maxAttempts && rng.IntN(abandonOneIn) == 0 {
			return body, time.Duration(rng.Int64N(int64(maxAbandonTimeout)))
		}
		return body, attemptTimeout
	}
	return proxy
}
