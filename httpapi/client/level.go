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

const (
	// levelTTL is how long a Client believes a feature level that is too low, or a refusal to show it.
	levelTTL = 10 * time.Second
	// levelTimeout is how long one node may take to show its ring.
	levelTimeout = 5 * time.Second
)

// hasTransactions reports whether the cluster has transactions, and so honours idempotency keys.
func (l *layout) hasTransactions() bool { return l.level >= partition.TxnLevel }

// needsUpgrade reports whether the cluster is known to lack transactions.
func (l *layout) needsUpgrade() bool { return l.cluster != "" && !l.hasTransactions() }

// knownLevel returns the current layout if its feature level can be believed, and otherwise nil.
func (c *Client) knownLevel() *layout {
	l := c.topology.layout.Load()
	if l == nil || !l.isOf(c.targetCluster()) {
		return nil
	}
	if !l.hasTransactions() && time.Since(l.read) > levelTTL {
		return nil
	}
	return l
}

// level returns a layout with the feature level of the cluster that requests are for. It asks each node at most once,
// and returns an empty layout if none shows its ring.
func (c *Client) level(ctx context.Context) *layout {
	l := c.knownLevel()
	if l != nil {
		return l
	}
	if !c.knowsCluster() && c.findCluster(ctx) != nil {
		return new(layout)
	}

	_ = c.newRetrier(&call{method: http.MethodGet, path: ringPath}, oneRound).run(ctx, func(*Client) (err error) {
		l, err = c.readLevel(ctx, levelTimeout)
		if hasCode(err, errcode.NoToken) || hasCode(err, errcode.Unauthenticated) {
			return nil // the write fails likewise, and the next one may have a valid token
		}
		if isRefusal(err) { // a proxy may refuse this path, and will do so again
			c.topology.adopt(&layout{read: time.Now()})
			return nil
		}
		return err
	})
	return cmp.Or(l, new(layout))
}

// requireLevel is level for a write that must not go without its idempotency key. It retries as the write itself
// would, and fails as that would.
func (c *Client) requireLevel(ctx context.Context, write *call) (*layout, error) {
	l := c.knownLevel()
	if l != nil && l.hasTransactions() {
		return l, nil
	}

	timeout := levelTimeout
	if !c.failsOver() {
		timeout = retryTimeout // there is no other node to turn to
	}
	err := c.newRetrier(write, c.policyFor(write)).run(ctx, func(*Client) (err error) {
		l, err = c.readLevel(ctx, timeout)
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

// readLevel reads the ring of the current node. Concurrent writes share one reading, and do not all wait in turn for
// the same node that hangs.
func (c *Client) readLevel(ctx context.Context, timeout time.Duration) (*layout, error) {
	const request = "GET " + ringPath
	select {
	case c.topology.reading <- struct{}{}:
		defer func() { <-c.topology.reading }()
	case <-ctx.Done():
		return nil, &Error{Request: request, Err: context.Cause(ctx)}
	}

	l := c.knownLevel()
	if l != nil && l.cluster != "" {
		return l, nil
	}

	l, err := c.currentNode().readLayout(ctx, c.shareOfDeadline(ctx, timeout))
	if err != nil {
		return nil, err
	}
	if !l.isOf(c.targetCluster()) {
		return nil, &Error{Request: request, Code: errcode.WrongCluster, Err: errClusterChanged}
	}

	c.topology.adopt(l)
	return l, nil
}
