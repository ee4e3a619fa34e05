package chaos

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"pipelinedht/cmd/dht/lincheck"
	"pipelinedht/tests/harness"
)

// Repeated requests
//
// If a node does not answer in time, or its connection breaks, a proxy such as nginx sends the request to the
// next node (proxy_next_upstream). The first node may have carried it out all the same, or does so later. So
// one request of a client can have more than one effect:
//
//   - A PUT or DELETE without a condition takes effect up to once for each try. A late try can replace what
//     another client has written since, even after the client has its answer.
//   - With If-Match or If-None-Match at most one try takes effect. The client may get 412 all the same, because
//     the last try finds what an earlier one has written.
//   - A batch is like many requests, one for each line.
//   - 503 says only that the last try had no effect.
//
// nginx repeats POST and PATCH only if it is told to (non_idempotent). The proxy here always does.
//
// So the history has each try as a request of its own. The last try has the answer that the client got. The
// outcome of all others is unknown. Each try writes a value of its own, so the history can tell them apart.

const (
	maxAttempts = 3 // of a request
	// attemptTimeout is how long the proxy waits for an answer. For one try in shortTimeoutOneIn it waits for no more than
	// briefly. Then the node gets the request, but its answer is often lost.
	attemptTimeout    = 2 * time.Second
	shortTimeoutOneIn = 8
	maxShortTimeout   = 2 * time.Millisecond
	retryClients      = 3
	// firstRetryClient is the number, in the history, of the first client behind such a proxy.
	firstRetryClient = 1_500_000
)

// retryClient is a client behind a proxy of its own that repeats requests.
type retryClient struct {
	history       *lincheck.History
	id            int
	rng           *rand.Rand
	client        *harness.Client
	shortTimeouts bool         // its proxy gives up some tries early
	attempts      atomic.Int32 // tries of the present request
	retries       int          // tries after the first ones
}

// withRetryingProxies lets clients use registers behind proxies that repeat requests, while something else happens.
func (s *scene) withRetryingProxies(during func()) {
	ctx, cancel := context.WithCancel(context.Background())
	errs := make([]error, retryClients)
	clients := make([]*retryClient, retryClients)
	var wg sync.WaitGroup
	for i := range clients {
		c := &retryClient{history: s.history, id: firstRetryClient + i, shortTimeouts: true, rng: rand.New(rand.NewPCG(s.rng.Uint64(), 1))}
		clients[i] = c
		proxy := harness.NewProxy(s.randomRouter())
		wg.Go(func() { errs[i] = c.run(ctx, proxy) })
	}
	defer wg.Wait()
	defer cancel()
	during()
	cancel()
	wg.Wait()
	retries := 0
	for _, c := range clients {
		retries += c.retries
	}
	s.log("%d times a request was sent again", retries)
	s.must(errors.Join(errs...))
}

// randomRouter returns a function that returns the address of a random member, which may have a fault.
func (s *scene) randomRouter() func() string {
	rng, members := rand.New(rand.NewPCG(s.rng.Uint64(), 2)), s.shuffled()
	return func() string { return *members[rng.IntN(len(members))].listenAddr.Load() }
}

// run reads and writes registers until ctx ends. The error is an answer that the contract does not have.
func (c *retryClient) run(ctx context.Context, proxy *harness.Proxy) error {
	defer proxy.Close()
	proxy.MaxAttempts, proxy.BeforeAttempt = maxAttempts, c.beforeAttempt
	c.client = harness.NewClient(proxy.Address())
	defer c.client.Close()
	tags := make(map[string]string)
	for n := 0; ctx.Err() == nil; n++ {
		key := registerAt(c.history.Now(), c.rng)
		in := lincheck.Random(c.rng, key, tags[key], fmt.Sprintf("%d of client %d, %s", n, c.id, firstAttemptTag))
		out, outcome, err := c.send(in)
		if outcome == harness.Odd {
			return err
		}
		if out.Tag != "" {
			tags[key] = out.Tag
		}
		think(c.rng, outcome)
	}
	return nil
}

// beforeAttempt implements harness.Proxy.BeforeAttempt. The client waits meanwhile.
func (c *retryClient) beforeAttempt(attempt int, body []byte) (send []byte, wait time.Duration) {
	c.attempts.Store(int32(attempt))
	if wait = attemptTimeout; c.shortTimeouts && c.rng.IntN(shortTimeoutOneIn) == 0 {
		wait = time.Duration(c.rng.Int64N(int64(maxShortTimeout)))
	}
	return []byte(tagAttempt(string(body), attempt)), wait
}

// send sends a request, and records all tries of the proxy.
func (c *retryClient) send(in lincheck.Input) (harness.Reply, harness.Outcome, error) {
	c.attempts.Store(0)
	called := c.history.Now()
	reply, outcome, err := harness.SendContext(context.Background(), lastAttempt{c}, c.id, c.client, in)
	for attempt := 1; attempt < int(c.attempts.Load()); attempt++ {
		c.retries++
		earlier := in
		earlier.Value = tagAttempt(in.Value, attempt)
		c.history.Record(c.id, earlier, lincheck.Output{Unknown: true}, called)
	}
	return reply, outcome, err
}

// lastAttempt records an answer as the answer to the last try.
type lastAttempt struct{ *retryClient }

// Now implements harness.Recorder.
func (l lastAttempt) Now() time.Duration { return l.history.Now() }

// Record implements harness.Recorder.
func (l lastAttempt) Record(client int, in lincheck.Input, out lincheck.Output, called time.Duration) {
	in.Value = tagAttempt(in.Value, int(l.attempts.Load()))
	l.history.Record(client, in, out, called)
}

// firstAttemptTag stands in each value that a repeater writes.
const firstAttemptTag = "try 1"

// tagAttempt returns the value, or a body that contains it, as the proxy sends it with a try.
func tagAttempt(text string, attempt int) string {
	return strings.Replace(text, firstAttemptTag, fmt.Sprint("try ", attempt), 1)
}
