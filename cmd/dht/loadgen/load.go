// Package loadgen drives servers in a closed loop over raw connections. Each connection sends its next request
// when it has the answer to the last one.
//
// This package is implementation: it is not offered to other programs, and any release may change it.
//
// The generator runs on the same machine as the server that it measures, so it must be cheap. A connection
// prepares its requests once, and then overwrites only key and value. A request allocates nothing. The
// generator reads only the status and the length of an answer.
//
// The only thing that the package knows of the hash table is the path of a key, and only for HTTP. Each other
// protocol has its own Dialect. Only one goroutine at a time may use a Load. Its methods wait for all
// goroutines that they start.
package loadgen

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"math/bits"
	"math/rand/v2"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"
)

const (
	dialTimeout   = 5 * time.Second
	answerTimeout = 30 * time.Second       // for a server that has stopped answering
	stopTimeout   = 2 * time.Second        // for the answers under way when a run is stopped
	redialPause   = 100 * time.Millisecond // after a connection could not be made
)

// Load is a number of clients in a closed loop.
type Load struct {
	Targets     []Target
	Protocol    Protocol    // nil means HTTP
	TLS         *tls.Config // nil means no TLS
	Connections int         // assigned to the targets in turn
	Reads       float64     // share of Gets, from 0 to 1; all other requests are Puts
	ValueBytes  int         // length of the values, at least StampBytes
	// Skew is the exponent of the Zipf distribution of the keys. It is below 1, and 0 means a uniform
	// distribution. With a skew, the first key of a target is the most popular one.
	Skew    float64
	Think   time.Duration // from an answer to the next request
	Timeout time.Duration // for an answer; 0: 30 s
	// Watch, if set, is called once a second with the results since the last call.
	Watch func(*Tally)
}

// Target is a server, and the keys for its requests.
type Target struct {
	Address string // host:port
	Keys    Keys
}

// Result is the result of a load.
type Result struct {
	Tally
	Elapsed time.Duration // from the first request to the last answer
}

// Rate returns the number of successful requests per second.
func (r *Result) Rate() float64 { return float64(r.Done()) / r.Elapsed.Seconds() }

// Run drives the load for d and returns the result. If ctx ends first, it returns the result so far, without
// an error. If a connection breaks, Run counts a failed request and connects again. It returns an error only
// if it cannot connect at the beginning.
func (l *Load) Run(ctx context.Context, d time.Duration) (*Result, error) {
	if err := l.check(); err != nil {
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
	begun := time.Now()
	stopWatch := everySecond(func() {
		if since := collect(); l.Watch != nil {
			l.Watch(since)
		}
	})
	var running sync.WaitGroup
	for _, c := range clients {
		running.Go(func() { c.drive(ctx, begun.Add(d)) })
	}
	running.Wait()
	elapsed := time.Since(begun)
	stopWatch()
	collect()
	return &Result{total, elapsed}, nil
}

// Each carries out one operation on every key of the first target, through all targets. So it fills a table,
// or clears it. Once a second it calls progress with the number of finished keys. It stops at the first key
// that fails.
func (l *Load) Each(ctx context.Context, op Op, progress func(done int)) error {
	if err := l.check(); err != nil {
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
				status, err := c.conn.ask(running, time.Now(), op, key, rand.Uint64())
				switch {
				case ctx.Err() != nil:
					return ctx.Err() // the error of the connection may only say that its deadline has passed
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

func (l *Load) check() error {
	switch {
	case len(l.Targets) == 0:
		return errors.New("a load needs a target")
	case l.Connections < 1:
		return fmt.Errorf("%d connections: a load needs one", l.Connections)
	case !(l.Reads >= 0 && l.Reads <= 1):
		return fmt.Errorf("a share of reads of %v is not from 0 to 1", l.Reads)
	case l.Reads < 1 && l.ValueBytes < StampBytes:
		return fmt.Errorf("values of %d bytes: %d are needed, so that they differ", l.ValueBytes, StampBytes)
	case !(l.Skew >= 0 && l.Skew < 1):
		return fmt.Errorf("a skew of %v is not from 0 to below 1", l.Skew)
	}
	errs := make([]error, len(l.Targets))
	for i, t := range l.Targets {
		errs[i] = checkKeys(t.Keys)
	}
	return cmp.Or(errs...)
}

// connect makes all clients. After an error it returns the clients that are connected.
func (l *Load) connect(ctx context.Context) ([]*client, error) {
	spreads := make(map[int]*Zipf) // by the number of keys
	var clients []*client
	for i := range l.Connections {
		target := l.Targets[i%len(l.Targets)]
		count := target.Keys.Count()
		if spreads[count] == nil {
			spreads[count] = NewZipf(count, l.Skew)
		}
		c := l.newClient(target, spreads[count])
		var err error
		if c.conn, err = dial(ctx, target.Address, l.TLS, c.speaker, l.Timeout); err != nil {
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
	over := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
				f()
			case <-over:
				return
			}
		}
	})
	return func() {
		close(over)
		running.Wait()
	}
}

// client is one closed loop.
type client struct {
	*Load
	target  Target
	spread  *Zipf
	random  *rand.Rand
	speaker Codec
	conn    *conn
	key     []byte

	mu    sync.Mutex
	tally Tally // since the last takeTally
}

func (l *Load) newClient(target Target, spread *Zipf) *client {
	return &client{
		Load:    l,
		target:  target,
		spread:  spread,
		random:  rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())),
		speaker: speakerFor(l.Protocol, target.Keys, l.ValueBytes),
	}
}

// drive sends one request after another until end, or until ctx ends.
func (c *client) drive(ctx context.Context, end time.Time) {
	for sent := time.Now(); sent.Before(end); sent = time.Now() {
		op, status, err := c.ask(ctx, sent)
		switch {
		case err == nil || errors.Is(err, ErrClosing):
			c.count(op, status, time.Since(sent), nil)
		case ctx.Err() != nil:
			return
		default:
			c.count(op, NoResponse, 0, err)
		}
		if err != nil && !c.redial(ctx, end) {
			return
		}
		time.Sleep(c.Think)
	}
}

// ask sends one request of the mix and reads its answer.
func (c *client) ask(ctx context.Context, now time.Time) (op Op, status int, err error) {
	op = Put
	if c.random.Float64() < c.Reads {
		op = Get
	}
	c.key = c.target.Keys.Append(c.key[:0], c.spread.Choose(c.random))
	status, err = c.conn.ask(ctx, now, op, c.key, c.random.Uint64())
	return op, status, err
}

// redial connects again. It returns false if there is no time left.
func (c *client) redial(ctx context.Context, end time.Time) bool {
	c.conn.Close()
	for ctx.Err() == nil && time.Now().Before(end) {
		fresh, err := dial(ctx, c.target.Address, c.TLS, c.speaker, c.Timeout)
		if err == nil {
			c.conn = fresh
			return true
		}
		c.count(Get, NoResponse, 0, err)
		select {
		case <-time.After(redialPause):
		case <-ctx.Done():
		}
	}
	return false
}

func (c *client) count(op Op, status int, took time.Duration, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tally.add(op, status, took, err)
}

func (c *client) takeTally(into *Tally) {
	c.mu.Lock()
	defer c.mu.Unlock()
	into.Merge(&c.tally)
	c.tally = Tally{}
}

// conn is one connection. It belongs to one goroutine.
type conn struct {
	net.Conn
	reader  *bufio.Reader
	speaker Codec
	timeout time.Duration
	renewAt time.Time   // when the next deadline has to be set
	release func() bool // stops watching the context
}

// dial connects to address. When ctx ends, the answer under way has stopTimeout left.
func dial(ctx context.Context, address string, secured *tls.Config, speaker Codec, timeout time.Duration) (*conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	connect := dialer.DialContext
	if secured != nil {
		connect = (&tls.Dialer{NetDialer: &dialer, Config: secured}).DialContext
	}
	nc, err := connect(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	const buffer = 32 << 10
	c := &conn{Conn: nc, reader: bufio.NewReaderSize(nc, buffer), speaker: speaker, timeout: cmp.Or(timeout, answerTimeout)}
	c.release = context.AfterFunc(ctx, func() {
		_ = nc.SetDeadline(time.Now().Add(stopTimeout)) // fails only if the connection is closed
	})
	return c, nil
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.release()
	return c.Conn.Close()
}

// ask sends one request and reads its answer. After any error, also ErrClosing, the connection is unusable.
func (c *conn) ask(ctx context.Context, now time.Time, op Op, key []byte, stamp uint64) (status int, err error) {
	if now.After(c.renewAt) {
		// A new deadline for each request would cost as much as the rest of this function.
		c.renewAt = now.Add(time.Second)
		if err := c.SetDeadline(c.renewAt.Add(c.timeout)); err != nil {
			return NoResponse, err
		}
	}
	// This check comes after SetDeadline. If ctx ends later, its earlier deadline replaces this one.
	if err := ctx.Err(); err != nil {
		return NoResponse, err
	}
	if _, err := c.Write(c.speaker.Request(op, key, stamp)); err != nil {
		return NoResponse, err
	}
	return c.speaker.Response(c.reader)
}

// Tally has the results of requests.
type Tally struct {
	Reads, Writes Histogram   // latencies of the requests that were answered with StatusOK
	Failed        map[int]int // number of all other requests, by status
	Err           error       // the last error that broke a connection
}

// Done returns how many requests succeeded.
func (t *Tally) Done() int { return t.Reads.Count() + t.Writes.Count() }

// Failures returns how many requests failed.
func (t *Tally) Failures() int {
	n := 0
	for _, count := range t.Failed {
		n += count
	}
	return n
}

// Latencies returns the latencies of reads and writes together.
func (t *Tally) Latencies() *Histogram {
	both := t.Reads
	both.Merge(&t.Writes)
	return &both
}

func (t *Tally) add(op Op, status int, took time.Duration, err error) {
	if err != nil {
		t.Err = err
	}
	switch {
	case status != StatusOK:
		t.fail(status, 1)
	case op == Get:
		t.Reads.Add(took)
	default:
		t.Writes.Add(took)
	}
}

func (t *Tally) fail(status, times int) {
	if t.Failed == nil {
		t.Failed = make(map[int]int)
	}
	t.Failed[status] += times
}

// Merge adds another tally.
func (t *Tally) Merge(other *Tally) {
	t.Reads.Merge(&other.Reads)
	t.Writes.Merge(&other.Writes)
	for status, n := range other.Failed {
		t.fail(status, n)
	}
	if other.Err != nil {
		t.Err = other.Err
	}
}

// Histogram counts latencies in buckets. Buckets for longer latencies are wider. Each power of two of
// nanoseconds has 32 buckets, so a quantile is accurate to 3 %.
type Histogram struct {
	count   int
	buckets [(64 - subBits) << subBits]uint64
}

const subBits = 5 // 32 buckets

// Add counts one latency.
func (h *Histogram) Add(d time.Duration) {
	h.count++
	h.buckets[bucketOf(uint64(max(d, 0)))]++
}

// Merge adds all that another one has counted.
func (h *Histogram) Merge(other *Histogram) {
	if other.count == 0 {
		return
	}
	h.count += other.count
	for i, n := range other.buckets {
		h.buckets[i] += n
	}
}

// Count returns how many latencies there are.
func (h *Histogram) Count() int { return h.count }

// Quantile returns the latency that a share q of all latencies is below. It returns 0 if there are none.
func (h *Histogram) Quantile(q float64) time.Duration {
	var seen uint64
	for i, n := range h.buckets {
		seen += n
		if n > 0 && float64(seen) >= q*float64(h.count) {
			return time.Duration(floorOf(i + 1))
		}
	}
	return 0
}

// bucketOf returns the bucket of a latency in nanoseconds.
func bucketOf(ns uint64) int {
	shift := max(bits.Len64(ns)-subBits-1, 0)
	return shift<<subBits + int(ns>>shift)
}

// floorOf returns the smallest latency of a bucket.
func floorOf(bucket int) uint64 {
	shift := max(bucket>>subBits-1, 0)
	return uint64(bucket-shift<<subBits) << shift
}
