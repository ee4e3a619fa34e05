package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition"
)

// levelTTL is how long a Client caches a feature level that is too low, or a rejected request for the level.
const levelTTL = 10 * time.Second

// hasTransactions reports whether the cluster has transactions, and so honours idempotency keys.
func (l *layout) hasTransactions() bool { return l.level >= partition.TxnLevel }

// needsUpgrade reports whether the cluster is known to lack transactions.
func (l *layout) needsUpgrade() bool { return l.cluster != "" && !l.hasTransactions() }

// knownLevel returns the cached layout if its feature level is still valid, and otherwise nil.
func (s session) knownLevel() *layout {
	l := s.cluster.layout.Load()
	if l == nil || !l.isOf(s.targetCluster()) {
		return nil
	}
	if !l.hasTransactions() && time.Since(l.read) > levelTTL {
		return nil
	}
	return l
}

// level returns a layout with the target cluster's feature level. It asks each node at most once, and returns an empty
// layout if no node returns its partition map.
func (s session) level(ctx context.Context) *layout {
	if l := s.knownLevel(); l != nil {
		return l
	}
	if !s.knowsCluster() && s.findCluster(ctx) != nil {
		return new(layout)
	}

	l, err := s.readLevel(ctx, lookupTimeout)
	lacksToken := hasCode(err, errcode.NoToken) || hasCode(err, errcode.Unauthenticated) // the next write may have a valid token
	if isRejection(err) && !lacksToken {
		s.cluster.adopt(&layout{read: time.Now()}) // cache the failure: a proxy that blocks this path will do so again
	}
	return cmp.Or(l, new(layout))
}

// awaitCluster retries until the cluster's ID is known. Without the ID, a write could not check the feature level, and
// would be sent without an idempotency key.
func (s session) awaitCluster(ctx context.Context) error {
	if s.knowsCluster() {
		return nil
	}
	return s.newRetrier(&call{method: http.MethodPost, policy: anyNode}).run(ctx, func(context.Context, *attempt) error { return nil })
}

// requireLevel is like level, but returns an error unless the cluster supports idempotency keys. It uses the given
// write's retry policy, and reports errors as failures of that write.
func (s session) requireLevel(ctx context.Context, write *call) (*layout, error) {
	l := s.knownLevel()
	if l != nil && l.hasTransactions() {
		return l, nil
	}

	// Use the write's retrier, which insists on finding the cluster first. A read's retrier does not.
	err := s.newRetrier(write).run(ctx, func(ctx context.Context, _ *attempt) (err error) {
		l, err = s.readLevel(ctx, retryTimeout)
		return err
	})

	if reqErr, ok := errors.AsType[*Error](err); ok {
		reqErr.Request = write.name()
		if isWrongRoute(err) && reqErr.Code == "" {
			reqErr.Detail += "; an idempotency key needs GET " + ringPath + ", which a proxy must pass on"
		}
	}
	if err == nil && !l.hasTransactions() {
		cause := fmt.Errorf("an idempotency key needs feature level %d: the cluster has level %d: upgrade all nodes", partition.TxnLevel, l.level)
		err = &Error{Request: write.name(), Code: errcode.Unsupported, Err: cause}
	}
	return l, err
}

// readLevel reads and caches the partition map. Concurrent callers share one request.
func (s session) readLevel(ctx context.Context, timeout time.Duration) (*layout, error) {
	const request = "GET " + ringPath
	if err := s.cluster.levelGate.enter(ctx, newWaiter(ctx, noTimeout)); err != nil {
		return nil, &Error{Request: request, Err: err}
	}
	defer s.cluster.levelGate.leave()

	l := s.knownLevel()
	if l != nil && l.cluster != "" {
		return l, nil
	}

	l, err := s.readLayout(ctx, timeout)
	if err != nil {
		return nil, err
	}
	if !l.isOf(s.targetCluster()) {
		return nil, &Error{Request: request, Code: errcode.WrongCluster, Err: errClusterChanged}
	}

	s.cluster.adopt(l)
	return l, nil
}
