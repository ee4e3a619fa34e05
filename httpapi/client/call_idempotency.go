package client

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition/failpoint"
)

// A write with an idempotency key takes effect once, however often it is sent, so it is retried like a read. The
// write is pinned to its cluster, because no other cluster would recognize a retry.

// maxIdempotentAge is the age after which a write with an idempotency key is never retried. The cluster forgets the key
// after 5 minutes, so a machine waking from sleep could otherwise apply the write twice.
const maxIdempotentAge = 2 * retryTimeout

var errTooLate = errors.New("the request is too old to retry safely with its idempotency key")

type idempotencyContextKey struct{}

// WithIdempotencyKey returns a context that makes Put, Delete, Add, Increment and Atomic use the given idempotency key
// instead of a random one. Any process can then retry the write with the same key, for 5 minutes.
//
// Generate a new key for each write, for example with crypto/rand.Text, and save it with the pending work. Never use a
// constant: a second, identical write with the same key is treated as a retry, and reports success without taking
// effect.
//
// Create the key outside your retry loop, as in the example of [Client.Atomic]. After ErrUnknown, only success or
// ErrCondition settles the outcome. Any other ErrNotDone describes just the call that returned it.
//
// Calls that cannot honour the key fail with ErrNotDone: writes with Condition.Wait, Update,
// Lock, and a batch that writes. Reads, Renew and Restore ignore the key.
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

// needsIdempotencyKey reports whether a put or delete should be sent with an idempotency key.
func (s session) needsIdempotencyKey(ctx context.Context, condition Condition) bool {
	_, given := idempotencyKeyOf(ctx)
	return given || s.retryAllWrites || condition.IfAbsent || condition.IfPresent || condition.IfVersion != nil
}

// fetchIdempotently is fetch with an idempotency key: the caller's, or a random one if the cluster is known.
func (s session) fetchIdempotently(ctx context.Context, write call) (body []byte, h http.Header, err error) {
	if err := checkIdempotentWrite(ctx, &write); err != nil {
		return nil, nil, err
	}

	body, h, err = s.fetchInKnownCluster(ctx, write)
	neverSent := hasCode(err, errcode.WrongCluster) && errors.Is(err, ErrNotDone)
	if neverSent && s.clusterID == "" {
		return s.fetchInKnownCluster(ctx, write) // retry once, because findCluster may have adopted the nodes' new cluster
	}
	return body, h, err
}

// fetchInKnownCluster sends the write to the cluster that the Client knows, and to no other.
func (s session) fetchInKnownCluster(ctx context.Context, write call) (body []byte, h http.Header, err error) {
	var l *layout
	idempotencyKey, given := idempotencyKeyOf(ctx)
	switch {
	case given:
		l, err = s.requireLevel(ctx, &write)
	case write.isLongPoll():
		return s.fetch(ctx, write)
	case !write.isWrite():
		l, err = s.level(ctx, &write)
	default:
		idempotencyKey = rand.Text()
		if err = s.awaitCluster(ctx); err == nil {
			l, err = s.level(ctx, &write)
		}
	}
	if err != nil {
		return nil, nil, err
	}

	if !l.isKnown() || !write.isWrite() {
		write.isMuxRead = l.isKnown() && write.canMuxRead()
		return s.fetch(ctx, write)
	}

	write.idempotencyKey = idempotencyKey
	write.layout = l
	body, h, err = s.pinnedTo(l.cluster).fetch(ctx, write)
	if hasCode(err, errcode.WrongCluster) {
		// If all nodes have moved to the same new cluster, let the next write use that cluster.
		s.cluster.layout.CompareAndSwap(l, nil)
		if s.failsOver() {
			_ = s.findCluster(ctx)
		}
	}
	return body, h, err
}

// fetchWithKey sends a renewal or a lock request with its idempotency key.
func (s session) fetchWithKey(ctx context.Context, write call) (body []byte, h http.Header, err error) {
	if _, err := s.level(ctx, &write); err != nil {
		return nil, nil, err
	}
	write.hidesKey = write.isLongPoll() || write.method == http.MethodPatch
	if failpoint.On(failpoint.RepeatWithoutKey) {
		write.idempotencyKey = ""
	}

	body, h, err = s.fetch(ctx, write)
	if write.lacksSpaceForReceipt(err) && errors.Is(err, ErrNotDone) {
		// A full disk must not make sessions expire, so renew without the idempotency key. Do not retry that renewal,
		// because the cluster could not detect a duplicate.
		write.idempotent, write.idempotencyKey = false, ""
		return s.fetch(ctx, write)
	}
	return body, h, err
}

// lacksSpaceForReceipt reports whether a full node rejected a renewal with an idempotency key. Without the key, the
// node need not store the response (the receipt), so the renewal may succeed.
func (c *call) lacksSpaceForReceipt(err error) bool {
	return c.method == http.MethodPatch && c.idempotencyKey != "" && hasCode(err, errcode.NoSpace)
}

// confirmCluster returns an error if the node is now in another cluster. It runs before the first attempt of a write
// with an idempotency key.
//
// A node without a data directory restarts as a new cluster. It would reject the write with 421, which leaves the
// outcome unknown (see call_retry.go). A restart also breaks all connections, so the check is needed only if a connection
// was opened since the last check.
func (a *attempt) confirmCluster() error {
	l := a.call.layout
	dials := &a.cluster.pool.dials
	if a.via == anyConnection && l.confirmedAt.Load() == dials.Load() {
		a.via = openConnection
		return nil
	}

	id, err := a.pinnedTo("").probeReady(a.ctx, time.Second)
	// Fail only if the node reports another cluster ID without having left this cluster. An unresponsive node is
	// detected by the write itself. For a node that has left, an error here would make the write follow that node into
	// its new cluster.
	if id == l.cluster || id == anyCluster {
		l.confirmedAt.Store(dials.Load())
	} else if id != "" && !hasCode(err, errcode.LeftCluster) {
		return &Error{Request: a.call.name(), Code: errcode.WrongCluster, Err: errClusterChanged}
	}
	return nil
}

// idempotencyKeyHeader is deliberately not in canonical form, because net/http automatically resends requests that have
// the canonical header. It would report only the second outcome, so a 503 could hide a first attempt that took effect.
const idempotencyKeyHeader = "idempotency-key"
