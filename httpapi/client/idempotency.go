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

// A write with an idempotency key takes effect once, however often it is sent, so it is retried like a read. Older
// releases ignore the header and would apply the write twice. So a Client sends it only to a cluster whose ring has
// shown partition.TxnLevel, which never falls. No other cluster knows the idempotency key, so the write is pinned.

// maxIdempotentAge keeps a machine that has slept from retrying when the cluster has forgotten the write, after 5 minutes.
const maxIdempotentAge = 2 * retryTimeout

var errTooLate = errors.New("it is too late to retry")

type idempotencyContextKey struct{}

// WithIdempotencyKey returns a context in which Put, Delete, Add, Increment and Atomic use this idempotency key instead
// of a random one. So another process can repeat the write, for 5 minutes. Use the context for one write.
//
// What cannot honour it fails with ErrNotDone: a write below feature level 5 or with Condition.Wait, Update, Lock, and a
// Batch that writes. Reads, Renew and Restore ignore it.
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
func (s session) needsIdempotencyKey(ctx context.Context, condition Condition) bool {
	_, given := idempotencyKeyOf(ctx)
	return given || s.retryAllWrites || condition.IfAbsent || condition.IfPresent || condition.IfVersion != 0
}

// fetchIdempotently is fetch with an idempotency key: the caller's, or a random one if the cluster honours it.
func (s session) fetchIdempotently(ctx context.Context, write call) (body []byte, h http.Header, err error) {
	if err := checkIdempotentWrite(ctx, &write); err != nil {
		return nil, nil, err
	}

	body, h, err = s.fetchInKnownCluster(ctx, write)
	neverSent := hasCode(err, errcode.WrongCluster) && errors.Is(err, ErrNotDone)
	if neverSent && s.clusterID == "" {
		return s.fetchInKnownCluster(ctx, write) // which is now the nodes' new one, if they have all moved
	}
	return body, h, err
}

// fetchInKnownCluster sends the write to the cluster that the Client knows, and to no other.
func (s session) fetchInKnownCluster(ctx context.Context, write call) (body []byte, h http.Header, err error) {
	var l *layout
	idempotencyKey, given := idempotencyKeyOf(ctx)
	switch {
	case given:
		if l, err = s.requireLevel(ctx, &write); err != nil {
			return nil, nil, err
		}
	case write.isLongPoll():
		return s.fetch(ctx, write)
	case !write.isWrite():
		l = s.level(ctx)
	default:
		if err := s.awaitCluster(ctx); err != nil {
			return nil, nil, err
		}
		l = s.level(ctx)
		idempotencyKey = rand.Text()
	}

	if !l.hasTransactions() || !write.isWrite() {
		write.needsUpgrade = write.isAtomic() && l.needsUpgrade()
		return s.fetch(ctx, write)
	}

	write.idempotencyKey = idempotencyKey
	write.layout = l
	body, h, err = s.pinnedTo(l.cluster).fetch(ctx, write)
	if hasCode(err, errcode.WrongCluster) {
		// The next write follows the nodes, if all have moved to the same cluster.
		s.cluster.layout.CompareAndSwap(l, nil)
		if s.failsOver() {
			_ = s.findCluster(ctx)
		}
	}
	return body, h, err
}

// fetchTryingKey is fetch for a renewal or a lock's request, with its idempotency key if the cluster honours that. Below
// partition.RenewalLevel a node refuses the key at once, so there is no need to ask for the level first.
func (s session) fetchTryingKey(ctx context.Context, write call) (body []byte, h http.Header, err error) {
	write.hidesKey = write.isLongPoll() || write.method == http.MethodPatch
	refused := s.cluster.keyRefused.Load()
	triesKey := !write.hidesKey || refused == nil || time.Since(*refused) > levelTTL

	isTooOld := false
	if triesKey && !failpoint.On(failpoint.RepeatWithoutKey) {
		body, h, err = s.fetch(ctx, write)
		isTooOld = statusOf(err) == http.StatusBadRequest || hasCode(err, errcode.Unsupported)
		if write.lacksSpaceForReceipt(err) && errors.Is(err, ErrNotDone) {
			write.idempotent = false // a full disk must not make sessions expire, but nothing would recognize a second copy
		} else if !isTooOld {
			return body, h, err
		}
	}

	write.idempotencyKey = ""
	body, h, err = s.fetch(ctx, write)
	if isTooOld && (err == nil || errors.Is(err, ErrCondition)) { // so nothing else was wrong with the request
		s.cluster.keyRefused.Store(new(time.Now()))
	}
	return body, h, err
}

// lacksSpaceForReceipt reports whether a full node has refused a renewal that it may take without its idempotency key.
func (c *call) lacksSpaceForReceipt(err error) bool {
	return c.method == http.MethodPatch && c.idempotencyKey != "" && hasCode(err, errcode.NoSpace)
}

// confirmCluster precedes the first attempt of a write with an idempotency key, and fails if the node is in another cluster.
//
// A node without a data directory restarts as a new cluster. Its 421 would leave the outcome unknown (see retry.go). A
// restart also breaks all connections, so the node is asked only if one has been opened since the last time.
func (a *attempt) confirmCluster() error {
	l := a.call.layout
	dials := &a.cluster.pool.dials
	if a.via == anyConnection && l.confirmedAt.Load() == dials.Load() {
		a.via = openConnection
		return nil
	}

	id, err := a.pinnedTo("").probeReady(a.ctx, time.Second)
	if id == l.cluster || id == anyCluster {
		l.confirmedAt.Store(dials.Load())
	} else if id != "" && !hasCode(err, errcode.LeftCluster) { // the write finds out about a slow node, and must not follow a leaver
		return &Error{Request: a.call.name(), Code: errcode.WrongCluster, Err: errClusterChanged}
	}
	return nil
}

// idempotencyKeyHeader is not the canonical name, because net/http resends a request by itself if it finds that. It
// would report only the second outcome, so a 503 could hide a first attempt that took effect.
const idempotencyKeyHeader = "idempotency-key"
