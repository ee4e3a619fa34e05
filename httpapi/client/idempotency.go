package client

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"

	"pipelinedht/httpapi/errcode"
)

// A write with an idempotency key takes effect once, however often it is sent, so it is retried like a read. Older
// releases ignore the header and would apply the write twice. So a Client sends it only to a cluster whose ring has
// shown partition.TxnLevel, which never falls. No other cluster knows the idempotency key, so the write is pinned.

// maxIdempotentAge keeps a machine that has slept from retrying when the cluster has forgotten the write, after 5 minutes.
const maxIdempotentAge = 2 * retryTimeout

type idempotencyContextKey struct{}

// WithIdempotencyKey returns a context in which Put, Delete, Add, Increment and Atomic use this idempotency key instead
// of a random one. So another process can repeat the write, for 5 minutes. Use the context for one write.
//
// What cannot honour it fails with ErrNotDone: a write below feature level 5 or with Condition.Wait, Update, Lock, and a
// Batch that writes. Reads, Renew and Restore are safe to repeat without it.
func WithIdempotencyKey(ctx context.Context, key string) context.Context {
	return context.WithValue(ctx, idempotencyContextKey{}, key)
}

func withoutIdempotencyKey(ctx context.Context) context.Context {
	return context.WithValue(ctx, idempotencyContextKey{}, nil)
}

func idempotencyKeyOf(ctx context.Context) (idempotencyKey string, given bool) {
	idempotencyKey, given = ctx.Value(idempotencyContextKey{}).(string)
	return idempotencyKey, given
}

// needsIdempotencyKey reports whether a put or delete should have one.
func (c *Client) needsIdempotencyKey(ctx context.Context, condition Condition) bool {
	_, given := idempotencyKeyOf(ctx)
	return given || c.RetryAllWrites || condition.IfAbsent || condition.IfPresent || condition.IfVersion != 0
}

// fetchIdempotently is fetch with an idempotency key: the caller's, or a random one if the cluster honours it.
func (c *Client) fetchIdempotently(ctx context.Context, write call) (body []byte, h http.Header, err error) {
	if err := checkIdempotentWrite(ctx, &write); err != nil {
		return nil, nil, err
	}

	body, h, err = c.fetchInKnownCluster(ctx, write)
	neverSent := hasCode(err, errcode.WrongCluster) && errors.Is(err, ErrNotDone)
	if neverSent && c.clusterID == "" {
		return c.fetchInKnownCluster(ctx, write) // which is now the nodes' new one, if they have all moved
	}
	return body, h, err
}

// fetchInKnownCluster sends the write to the cluster that the Client knows, and to no other.
func (c *Client) fetchInKnownCluster(ctx context.Context, write call) (body []byte, h http.Header, err error) {
	var l *layout
	idempotencyKey, given := idempotencyKeyOf(ctx)
	switch {
	case given:
		if l, err = c.requireLevel(ctx, &write); err != nil {
			return nil, nil, err
		}
	case write.isLongPoll():
		return c.fetch(ctx, write)
	default:
		l = c.level(ctx)
		idempotencyKey = rand.Text()
	}

	if !l.hasTransactions() || !write.isWrite() {
		write.needsUpgrade = write.isAtomic() && l.needsUpgrade()
		return c.fetch(ctx, write)
	}

	write.idempotencyKey = idempotencyKey
	write.layout = l
	body, h, err = c.pinnedTo(l.cluster).fetch(ctx, write)
	if hasCode(err, errcode.WrongCluster) {
		// The next write follows the nodes, if all have moved to the same cluster.
		c.topology.layout.CompareAndSwap(l, nil)
		if c.failsOver() {
			_ = c.findCluster(ctx)
		}
	}
	return body, h, err
}

// idempotencyKeyHeader is not the canonical name, because net/http resends a request by itself if it finds that. It
// would report only the second outcome, so a 503 could hide a first attempt that took effect.
const idempotencyKeyHeader = "idempotency-key"
