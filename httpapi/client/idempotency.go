package client

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net/http"
	"time"

	"pipelinedht/partition"
)

// A write with an idempotency key takes effect once, however often it is sent, so it is retried like a read. Older
// releases ignore the key and would apply the write twice. So a Client sends keys only to a cluster whose ring has
// shown partition.TxnLevel, which never falls, and pins the write to that cluster.

// maxKeyAge keeps a machine that has slept from retrying when the cluster has forgotten the key, after 5 minutes.
const maxKeyAge = 2 * retryTimeout

type callerKey struct{}

// WithIdempotencyKey returns a context in which Put, Delete, Add, Increment and Atomic use this key instead of a random
// one. So another process can repeat the write, for 5 minutes. Use the context for one write. If the key cannot be
// honoured, as below feature level 5 or with Condition.Wait, the write fails with ErrNotDone.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, callerKey{}, key)
}

func keyOfCaller(ctx context.Context) (key string, given bool) {
	key, given = ctx.Value(callerKey{}).(string)
	return key, given
}

// needsKey reports whether a put or delete should have an idempotency key.
func (c *Client) needsKey(ctx context.Context, condition Condition) bool {
	_, given := keyOfCaller(ctx)
	return given || c.RetryAllWrites || condition.IfAbsent || condition.IfPresent || condition.IfVersion != 0
}

// fetchOnce is fetch for a write that is to be retried with an idempotency key, if the cluster honours one.
func (c *Client) fetchOnce(ctx context.Context, write call) ([]byte, http.Header, error) {
	key, given := keyOfCaller(ctx)
	switch waits := write.wait >= time.Second; {
	case given && (waits || key == ""):
		return nil, nil, write.fail(invalidRequest{errors.New("an idempotency key must not be empty, and its write cannot wait")}, false)
	case waits:
		return c.fetch(ctx, write)
	}
	level := c.level(ctx)
	switch {
	case level.honoursKeys():
	case given:
		cause := cmp.Or(level.err, fmt.Errorf("the cluster has level %d: upgrade all nodes", level.Level))
		return nil, nil, write.fail(fmt.Errorf("an idempotency key needs feature level %d: %w", partition.TxnLevel, cause), false)
	default:
		write.needsUpgrade = write.isAtomic() && level.isTooLow()
		return c.fetch(ctx, write)
	}
	pinned, keyed := *c, write
	pinned.clusterID = level.Cluster
	if write.isWrite() {
		keyed.idempotencyKey = cmp.Or(key, rand.Text())
	}
	body, h, err := pinned.fetch(ctx, keyed)
	reqErr, ok := errors.AsType[*Error](err)
	if ok && !reqErr.Unknown && (reqErr.Status == http.StatusMisdirectedRequest || errors.Is(err, errWrongCluster)) {
		c.levels.last.CompareAndSwap(level, nil)
		if !given {
			return c.fetch(ctx, write) // which follows the nodes into their new cluster, if it may
		}
	}
	return body, h, err
}

// withKey is withFailover for a write with an idempotency key. Once an attempt may have taken effect, only a response
// that the cluster remembers for the key settles the outcome. A Client with one address then retries, too.
func (c *Client) withKey(ctx context.Context, write *call, attempt attemptFunc) error {
	age, uncertain := c.startStopwatch(), false
	tracked := func(node *Client, timeout time.Duration) error {
		if age.elapsed() > maxKeyAge {
			return write.fail(invalidRequest{errors.New("it is too late to retry")}, false)
		}
		err := attempt(node, timeout)
		uncertain = uncertain || errors.Is(err, ErrUnknown)
		return err
	}
	err := c.withFailover(ctx, write, tracked)
	if c.failover == nil && uncertain {
		again := *c
		again.failover = &failover{addresses: []string{c.address}}
		err = again.withFailover(ctx, write, tracked)
	}
	reqErr, ok := errors.AsType[*Error](err)
	if ok && uncertain && !reqErr.Unknown && reqErr.Status != http.StatusPreconditionFailed && reqErr.Status != http.StatusConflict {
		reqErr.Unknown = true
		reqErr.Detail += "; an earlier attempt may have taken effect"
	}
	return err
}

// setKey adds an idempotency key to a request, and makes a node refuse the request if it cannot honour the key.
func setKey(h http.Header, key string) {
	// net/http resends a request by itself if it finds this header by its canonical name. It would report only the
	// second outcome, so a 503 could hide a first attempt that took effect.
	h["idempotency-key"] = []string{key}
	h.Set("DHT-Idempotency", "required")
}
