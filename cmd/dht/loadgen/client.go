package loadgen

import (
	"bufio"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"math/rand/v2"
	"net"
	"sync"
	"time"
)

const (
	dialTimeout    = 5 * time.Second
	defaultTimeout = 30 * time.Second       // default of Load.Timeout
	stopTimeout    = 2 * time.Second        // how long a cancelled run waits for responses in flight
	redialBackoff  = 100 * time.Millisecond // delay after a failed dial
)

// client sends requests on one connection, each after the previous response.
type client struct {
	*Load
	target Target
	zipf   *Zipf
	rng    *rand.Rand
	codec  Codec
	conn   *conn
	key    []byte

	mu    sync.Mutex
	tally Tally // results since the last takeTally
}

func (l *Load) newClient(target Target, zipf *Zipf) *client {
	return &client{
		Load:   l,
		target: target,
		zipf:   zipf,
		rng:    rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())),
		codec:  newCodec(l.Protocol, target.Keys, l.ValueBytes),
	}
}

// run sends one request after another until end, or until ctx is done.
func (c *client) run(ctx context.Context, end time.Time) {
	for sent := time.Now(); sent.Before(end); sent = time.Now() {
		op, status, err := c.sendNext(ctx, sent)
		switch {
		case err == nil || errors.Is(err, ErrClosing):
			c.record(op, status, time.Since(sent), nil)
		case ctx.Err() != nil:
			return
		default:
			c.record(op, NoResponse, 0, err)
		}

		isExpiring := !c.conn.replaceAt.IsZero() && sent.After(c.conn.replaceAt)
		if (err != nil || isExpiring) && !c.redial(ctx, end) {
			return
		}
		time.Sleep(c.Think)
	}
}

// sendNext sends one request of the mix and reads its response.
func (c *client) sendNext(ctx context.Context, now time.Time) (op Op, status int, err error) {
	op = Put
	if c.rng.Float64() < c.Reads {
		op = Get
	}
	c.key = c.target.Keys.Append(c.key[:0], c.zipf.Choose(c.rng))
	status, err = c.conn.roundTrip(ctx, now, op, c.key, c.rng.Uint64())
	return op, status, err
}

// redial reconnects. It returns false if the run ends first.
func (c *client) redial(ctx context.Context, end time.Time) bool {
	c.conn.Close()
	for ctx.Err() == nil && time.Now().Before(end) {
		fresh, err := dial(ctx, c.target.Address, c.TLS, c.codec, c.Timeout)
		if err == nil {
			c.conn = fresh
			return true
		}

		c.record(Get, NoResponse, 0, err)
		select {
		case <-time.After(redialBackoff):
		case <-ctx.Done():
		}
	}
	return false
}

func (c *client) record(op Op, status int, latency time.Duration, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.tally.add(op, status, latency, err)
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
	reader        *bufio.Reader
	codec         Codec
	timeout       time.Duration
	renewAt       time.Time   // when the next deadline has to be set
	replaceAt     time.Time   // shortly before its client certificate expires; zero means never
	stopAfterFunc func() bool // stops watching the context
}

// dial connects to address. Once ctx is done, a pending response must arrive within stopTimeout.
func dial(ctx context.Context, address string, tlsConfig func() *tls.Config, codec Codec, timeout time.Duration) (*conn, error) {
	dialer := net.Dialer{Timeout: dialTimeout}
	connect := dialer.DialContext
	var replaceAt time.Time
	if tlsConfig != nil && tlsConfig() != nil {
		cfg := tlsConfig()
		connect = (&tls.Dialer{NetDialer: &dialer, Config: cfg}).DialContext
		if own := cfg.Certificates; len(own) > 0 && own[0].Leaf != nil && time.Until(own[0].Leaf.NotAfter) > time.Second {
			replaceAt = own[0].Leaf.NotAfter.Add(-time.Second)
		}
	}
	nc, err := connect(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}

	const buffer = 32 << 10
	c := &conn{Conn: nc, reader: bufio.NewReaderSize(nc, buffer), codec: codec, timeout: cmp.Or(timeout, defaultTimeout), replaceAt: replaceAt}
	c.stopAfterFunc = context.AfterFunc(ctx, func() {
		_ = nc.SetDeadline(time.Now().Add(stopTimeout)) // fails only if the connection is closed
	})
	return c, nil
}

// Close implements net.Conn.
func (c *conn) Close() error {
	c.stopAfterFunc()
	return c.Conn.Close()
}

// roundTrip sends one request and reads its response. Any error, even ErrClosing, leaves the connection unusable.
func (c *conn) roundTrip(ctx context.Context, now time.Time, op Op, key []byte, nonce uint64) (status int, err error) {
	if now.After(c.renewAt) {
		// A new deadline for each request would cost as much as the rest of this function.
		c.renewAt = now.Add(time.Second)
		if err := c.SetDeadline(c.renewAt.Add(c.timeout)); err != nil {
			return NoResponse, err
		}
	}

	// This check must follow SetDeadline, which could otherwise overwrite the short deadline of a cancellation.
	if err := ctx.Err(); err != nil {
		return NoResponse, err
	}

	if _, err := c.Write(c.codec.Request(op, key, nonce)); err != nil {
		return NoResponse, err
	}
	return c.codec.Response(c.reader)
}
