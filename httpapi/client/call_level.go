package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/partition"
)

// minLevel is the lowest feature level that a Client supports.
const minLevel partition.Level = 14

// levelTTL is how long a Client caches a feature level that is too low, or a rejected request for the level.
const levelTTL = 10 * time.Second

// isKnown reports whether a node has returned its partition map, and so the ID of its cluster.
func (l *layout) isKnown() bool { return l.cluster != "" }

// checkLevel returns the error for a request to a cluster that is too old. Such a cluster might silently ignore an
// idempotency key.
func (l *layout) checkLevel(request *call) error {
	if !l.isKnown() || l.level >= minLevel {
		return nil
	}
	cause := fmt.Errorf("this client needs release 0.31.0 or later on every node (feature level %d), but the cluster has level %d: "+
		"upgrade the nodes", minLevel, l.level)
	return &Error{Request: request.name(), Code: errcode.Unsupported, Err: invalidRequest{cause}}
}

// knownLevel returns the cached layout, or nil if it has to be read again.
func (s session) knownLevel() *layout {
	l := s.cluster.layout.Load()
	if l == nil || !l.isOf(s.targetCluster()) || (l.level < minLevel && time.Since(l.read) > levelTTL) {
		return nil
	}
	return l
}

// level returns the target cluster's layout, or the error for write if the cluster is too old. It asks each node at most
// once, and returns an empty layout if no node returns its partition map.
func (s session) level(ctx context.Context, write *call) (*layout, error) {
	l := s.knownLevel()
	if l == nil && (s.knowsCluster() || s.findCluster(ctx) == nil) {
		var err error
		l, err = s.readLevel(ctx, lookupTimeout)
		lacksToken := hasCode(err, errcode.NoToken) || hasCode(err, errcode.Unauthenticated) // the next write may have a valid token
		if isRejection(err) && !lacksToken {
			s.cluster.adopt(&layout{read: time.Now()}) // cache the failure: a proxy that blocks this path will do so again
		}
	}
	if l == nil {
		return new(layout), nil
	}
	return l, l.checkLevel(write)
}

// awaitCluster retries until the cluster's ID is known. Without the ID, a write could not check the feature level, and
// would be sent without an idempotency key.
func (s session) awaitCluster(ctx context.Context) error {
	if s.knowsCluster() {
		return nil
	}
	return s.newRetrier(&call{method: http.MethodPost, policy: anyNode}).run(ctx, func(context.Context, *attempt) error { return nil })
}

// requireLevel is like level, but also fails if no node returns its partition map. It uses the given
// write's retry policy, and reports errors as failures of that write.
func (s session) requireLevel(ctx context.Context, write *call) (*layout, error) {
	l := s.knownLevel()
	if l != nil && l.level >= minLevel {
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
	if err == nil {
		err = l.checkLevel(write)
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
	if l != nil && l.isKnown() {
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
