// Package loadgen is the closed-loop load generator of dht bench and tests/bench: each connection sends its next
// request when it has received the previous response.
//
// The generator often shares a machine with the server that it measures, so it must be cheap. It writes to raw
// connections. Each connection formats its requests once, and then overwrites only the key and the start of the value.
// A request allocates nothing, and only the status and the length of a response are parsed.
//
// The only dependency on the store is the URL path of a key. Implement Protocol to load another server.
package loadgen

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

// Load describes a workload. Only one goroutine at a time may use it. Its methods wait for all goroutines that they
// start.
type Load struct {
	Targets     []Target
	Protocol    Protocol           // nil means HTTP
	TLS         func() *tls.Config // is called for each dial; nil, or a nil result, means no TLS
	Connections int                // assigned to the targets round-robin
	Reads       float64            // fraction of Gets, from 0 to 1; all other requests are Puts
	ValueBytes  int                // length of the values, at least NonceBytes
	// Skew is the exponent of the Zipf distribution of the keys. It is below 1, and 0 means a uniform
	// distribution. With a skew, the first key of a target is the most popular one.
	Skew    float64
	Think   time.Duration // think time between a response and the next request
	Timeout time.Duration // how long to wait for a response; 0 means 30 s
	// Watch, if set, is called once a second with the results since the last call.
	Watch func(*Tally)
}

// Target is a server, and the keys for its requests.
type Target struct {
	Address string // host:port
	Keys    Keys
}

// Result is the outcome of Run.
type Result struct {
	Tally
	Elapsed time.Duration // from the first request to the last response
}

// Run generates the load for d. If ctx is done first, it returns the result so far, without an error. If a
// connection breaks, Run counts a failed request and reconnects. It returns an error only if the Load is invalid
// or the initial connections fail.
func (l *Load) Run(ctx context.Context, d time.Duration) (*Result, error) {
	if err := l.validate(); err != nil {
		return nil, err
	}
	clients, err := l.connect(ctx)
	defer closeAll(clients)
	if err != nil {
		return nil, err
	}

	var total Tally
	collect := func() *Tally {
		var since Tally
		for _, c := range clients {
			c.takeTally(&since)
		}
		total.Merge(&since)
		return &since
	}

	start := time.Now()
	stopWatch := everySecond(func() {
		since := collect()
		if l.Watch != nil {
			l.Watch(since)
		}
	})

	var running sync.WaitGroup
	for _, c := range clients {
		running.Go(func() { c.run(ctx, start.Add(d)) })
	}
	running.Wait()
	elapsed := time.Since(start)

	stopWatch()
	collect()
	return &Result{total, elapsed}, nil
}

// Each preloads or deletes keys: it executes op once on every key of the first target, spreading the requests over all
// targets. Once a second it calls progress with the number of finished keys. It stops at the first failure.
func (l *Load) Each(ctx context.Context, op Op, progress func(done int)) error {
	if err := l.validate(); err != nil {
		return err
	}
	clients, err := l.connect(ctx)
	defer closeAll(clients)
	if err != nil {
		return err
	}

	keys := l.Targets[0].Keys
	var next, done atomic.Int64
	defer everySecond(func() { progress(int(done.Load())) })()

	group, running := errgroup.WithContext(ctx)
	for _, c := range clients {
		group.Go(func() error {
			for n := next.Add(1); n <= int64(keys.Count()); n = next.Add(1) {
				key := keys.Append(nil, int(n-1))
				status, err := c.conn.roundTrip(running, time.Now(), op, key, rand.Uint64())
				switch {
				case ctx.Err() != nil:
					return ctx.Err() // the connection would report the cancellation as a timeout
				case status != StatusOK && status != NoResponse:
					return fmt.Errorf("%s of %s: status %d", op, key, status)
				case err != nil:
					return fmt.Errorf("%s of %s: %w", op, key, err)
				}
				done.Add(1)
			}
			return nil
		})
	}
	return group.Wait()
}

func (l *Load) validate() error {
	switch {
	case len(l.Targets) == 0:
		return errors.New("the load needs a target address")
	case l.Connections < 1:
		return fmt.Errorf("%d connections: at least one is required", l.Connections)
	case !(l.Reads >= 0 && l.Reads <= 1):
		return fmt.Errorf("the share of reads is %v, but must be from 0 to 1", l.Reads)
	case l.Reads < 1 && l.ValueBytes < NonceBytes:
		return fmt.Errorf("values of %d bytes are too small: unique values need at least %d bytes", l.ValueBytes, NonceBytes)
	case !(l.Skew >= 0 && l.Skew < 1):
		return fmt.Errorf("the skew is %v, but must be at least 0 and less than 1", l.Skew)
	}

	errs := make([]error, len(l.Targets))
	for i, t := range l.Targets {
		errs[i] = validateKeys(t.Keys)
	}
	return cmp.Or(errs...)
}

// connect creates all clients. After an error it returns those that are connected, for the caller to close.
func (l *Load) connect(ctx context.Context) ([]*client, error) {
	zipfs := make(map[int]*Zipf) // keyed by the number of keys
	var clients []*client
	for i := range l.Connections {
		target := l.Targets[i%len(l.Targets)]
		count := target.Keys.Count()
		if zipfs[count] == nil {
			zipfs[count] = NewZipf(count, l.Skew)
		}

		c := l.newClient(target, zipfs[count])
		var err error
		if c.conn, err = dial(ctx, target.Address, l.TLS, c.codec, l.Timeout); err != nil {
			return clients, err
		}
		clients = append(clients, c)
	}
	return clients, nil
}

func closeAll(clients []*client) {
	for _, c := range clients {
		c.conn.Close()
	}
}

// everySecond calls f once a second until stop is called. stop waits for the last call to return.
func everySecond(f func()) (stop func()) {
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				f()
			case <-done:
				return
			}
		}
	})

	return func() {
		close(done)
		running.Wait()
	}
}
