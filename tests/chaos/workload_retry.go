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

	"pipelinedht/partition/lincheck"
	"pipelinedht/tests/harness"
)

// Retries by a proxy
//
// If a node does not respond in time, or its connection breaks, a proxy such as nginx retries the request at the next
// node (proxy_next_upstream). The first node may have executed it all the same, or may do so later. So one client
// request can have more than one effect:
//
//   - An unconditional PUT or DELETE takes effect up to once per attempt. A late attempt can overwrite what another
//     client has written since, even after the first client has its response.
//   - With If-Match or If-None-Match, at most one attempt takes effect. The client may still get 412, because the
//     last attempt finds what an earlier one wrote.
//   - A batch behaves like one request per line.
//   - 503 means only that the last attempt had no effect.
//
// nginx retries POST and PATCH only if configured to (non_idempotent). The proxy here always does.
//
// So the history records each attempt as a separate operation. The last one has the response that the client got, and
// the outcome of the others is unknown. Each attempt writes a distinct value, so the checker can tell them apart.

const (
	maxAttempts = 3 // per request
	// attemptTimeout is how long the proxy waits for a response. One attempt in shortTimeoutOneIn gets less than
	// maxShortTimeout instead, so that the node receives the request, but its response is often lost.
	attemptTimeout    = 2 * time.Second
	shortTimeoutOneIn = 8
	maxShortTimeout   = 2 * time.Millisecond
	retryClients      = 3
	// firstRetryClient is the lowest client ID that retry clients use in the history.
	firstRetryClient = 1_500_000
)

// retryClient reads and writes keys through its own retrying proxy, and records every attempt for the linearizability
// check.
type retryClient struct {
	history       *lincheck.History
	id            int
	rng           *rand.Rand
	client        *harness.Client
	shortTimeouts bool         // its proxy abandons some attempts early
	attempts      atomic.Int32 // the proxy's attempts for the current request
	retries       int          // total for all requests
}

// withRetryingProxies runs retry clients in the background until the callback returns.
func (s *faultState) withRetryingProxies(during func()) {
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
	s.log("the proxies made %d retries", retries)
	s.must(errors.Join(errs...))
}

// randomRouter returns a function that returns the address of a random member, healthy or not.
func (s *faultState) randomRouter() func() string {
	rng, members := rand.New(rand.NewPCG(s.rng.Uint64(), 2)), s.shuffled()
	return func() string { return *members[rng.IntN(len(members))].listenAddr.Load() }
}

// run reads and writes registers until ctx is done. It fails if a response violates the API contract.
func (c *retryClient) run(ctx context.Context, proxy *harness.Proxy) error {
	defer proxy.Close()
	proxy.MaxAttempts = maxAttempts
	proxy.BeforeAttempt = c.beforeAttempt
	c.client = harness.NewClient(proxy.Address())
	defer c.client.Close()

	tags := make(map[string]string)
	for n := 0; ctx.Err() == nil; n++ {
		key := registerAt(c.history.Now(), c.rng)
		in := lincheck.Random(c.rng, key, tags[key], fmt.Sprintf("%d of client %d, %s", n, c.id, firstAttemptTag))
		out, outcome, err := c.send(in)
		if outcome == harness.Invalid {
			return err
		}

		if out.Tag != "" {
			tags[key] = out.Tag
		}
		think(c.rng, outcome)
	}
	return nil
}

// beforeAttempt implements harness.Proxy.BeforeAttempt. It may use rng, because the client is blocked meanwhile.
func (c *retryClient) beforeAttempt(attempt int, body []byte) (send []byte, wait time.Duration) {
	c.attempts.Store(int32(attempt))
	wait = attemptTimeout
	if c.shortTimeouts && c.rng.IntN(shortTimeoutOneIn) == 0 {
		wait = time.Duration(c.rng.Int64N(int64(maxShortTimeout)))
	}
	return []byte(tagAttempt(string(body), attempt)), wait
}

// send sends a request, and records every attempt of the proxy in the history.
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

// lastAttempt is a harness.Recorder that attributes the response to the proxy's last attempt.
type lastAttempt struct{ *retryClient }

// Now implements harness.Recorder.
func (l lastAttempt) Now() time.Duration { return l.history.Now() }

// Record implements harness.Recorder.
func (l lastAttempt) Record(client int, in lincheck.Input, out lincheck.Output, called time.Duration) {
	in.Value = tagAttempt(in.Value, int(l.attempts.Load()))
	l.history.Record(client, in, out, called)
}

// firstAttemptTag is part of every value that a retryClient writes. The proxy rewrites it for each retry.
const firstAttemptTag = "try 1"

// tagAttempt returns a value, or a body that contains it, as the proxy sends it in the given attempt.
func tagAttempt(text string, attempt int) string {
	return strings.Replace(text, firstAttemptTag, fmt.Sprint("try ", attempt), 1)
}
