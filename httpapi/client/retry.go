package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record/lines"
	"pipelinedht/partition/notify"
)

// This is the loop that sends a request again when a node has failed. Whether it may depends on the request and on the
// failure:
//
//	request                        no response, or 5xx    never sent, or a node's 503 or 421    other status
//	read, or renewal by version    retry                  retry                                 fail
//	write with an idempotency key  retry                  retry                                 fail
//	any other write                fail: ErrUnknown       retry                                 fail
//
// A proxy that returns a 503 may have delivered the request to another node before. So if a retried write fails
// its condition, the first attempt may have changed the key. That is ErrUnknown, too. Proxies feel free to repeat a
// write with an idempotency key, so for such a write even a node's own 503 or 421 leaves the outcome unknown.
// The exception is no_space, because a full primary still answers a repeat from its receipts.

// policy says where and for how long a request is retried.
type policy uint8

const (
	// ownNode uses only the Client's first address. It retries only a write with an idempotency key that is in doubt.
	ownNode policy = iota
	// anyNode starts at the key's primary, and then rotates through the addresses for retryTimeout.
	anyNode
	// oneRound tries each address once, whatever the errors are, so that wrong addresses fail fast.
	oneRound
	// longRunning rotates until there has been no progress for retryTimeout, and calls Client.Waits meanwhile.
	longRunning
)

// policyFor returns the policy of an ordinary call. Requests about one node, such as Leave, never fail over.
func (c *Client) policyFor(call *call) policy {
	switch {
	case !c.failsOver():
	case call.isForAnyNode():
		return anyNode
	case call.method == http.MethodPut && call.path == lastBackupPath: // waiting would hold up the next backup
		return oneRound
	}
	return ownNode
}

// retrier has the history of one call across its attempts. It is not safe for concurrent use.
type retrier struct {
	client *Client
	call   *call
	policy policy

	start          time.Time    // retryTimeout runs from here
	failures       int          // since the last progress
	misdirected    map[int]bool // the indexes of the addresses whose nodes are in another cluster
	mayHaveArrived bool         // an earlier attempt has got a response, so it may have reached a node
	uncertain      bool         // an earlier attempt has had an unknown outcome
	lastReached    error        // the last failure that was not one of connecting

	// These are for longRunning.
	reason   error // the most informative error since the last progress
	notified bool  // Client.Waits has been called since then
}

// attemptFunc makes one attempt, by a Client for one node.
type attemptFunc func(node *Client) error

func (c *Client) newRetrier(call *call, p policy) *retrier {
	return &retrier{client: c, call: call, policy: p, start: time.Now()}
}

// run calls attempt until it succeeds, or a retry is ruled out.
func (r *retrier) run(ctx context.Context, attempt attemptFunc) error {
	for {
		err := r.try(ctx, attempt)
		if err == nil {
			return nil
		}
		r.recordFailure(err)
		if !r.mayRetry(ctx, err) || !r.backOff(ctx, err) {
			return r.finalError(ctx, err)
		}
	}
}

// try makes one attempt at the best node. If that node fails, later attempts and other requests avoid it.
func (r *retrier) try(ctx context.Context, attempt attemptFunc) error {
	c := r.client
	isFirst := r.failures == 0
	if r.policy == ownNode && isFirst {
		return attempt(c)
	}
	if r.policy == anyNode && isFirst && ctx.Err() == nil {
		if primary, node := c.routeTo(r.call.key()); node != nil {
			return r.tryPrimary(ctx, attempt, primary, node)
		}
	}

	err := r.ensureCluster(ctx)
	turn := c.topology.turn.Load()
	if isFirst || r.policy != oneRound { // a single round must skip no node
		turn = c.topology.chooseTurn(!isFirst)
	}
	if r.policy == anyNode && isFirst {
		c.spreadIfDue(turn)
	}

	hadTime := ctx.Err() == nil // otherwise a failure says nothing about the node
	if err == nil {
		err = attempt(c.nodeAt(turn))
	}

	if r.policy == longRunning {
		turn = c.topology.turn.Load() // recordProgress may have renumbered the addresses
	}
	if hasCode(err, errcode.WrongCluster) {
		if r.misdirected == nil {
			r.misdirected = make(map[int]bool)
		}
		r.misdirected[c.topology.indexAt(turn)] = true
	}

	movesOn := r.isNodeFailure(ctx, err) || (err != nil && r.policy == oneRound)
	if hadTime && movesOn {
		c.topology.turn.CompareAndSwap(turn, turn+1) // unless another request has already moved on
	}
	return err
}

// tryPrimary makes an attempt straight at the primary of the call's key.
func (r *retrier) tryPrimary(ctx context.Context, attempt attemptFunc, primary *member, node *Client) error {
	// If the primary hangs but responds to probes, this request has to wait for it. Later ones avoid it.
	slow := time.AfterFunc(slowPrimaryTimeout+r.call.wait, primary.avoid)
	defer slow.Stop()

	// Cancellations are too common to cost a route for long. After one, the node is only suspect until it responds.
	// A busy primary keeps its route, too: going through other nodes would only add to the load.
	err := attempt(node)
	if r.isNodeFailure(ctx, err) && !isOvertaken(err) && !errors.Is(ctx.Err(), context.Canceled) {
		primary.avoid()
	}
	return err
}

// ensureCluster finds the cluster in which to execute the call, if that is unknown or every node has rejected it.
func (r *retrier) ensureCluster(ctx context.Context) error {
	c := r.client
	if c.knowsCluster() && len(r.misdirected) < len(c.topology.addresses) {
		return nil
	}
	if c.clusterID != "" {
		return wrongClusterError(r.call.name())
	}

	clear(r.misdirected)
	err := c.findCluster(ctx)
	if r.policy == longRunning {
		return nil // a node in another cluster will reject the request itself
	}
	if r.call.isWrite() || errors.Is(err, errWrongCluster) {
		return err
	}
	return nil // a read may succeed even if no node is ready
}

func (r *retrier) recordFailure(err error) {
	if r.failures == 0 && r.policy != anyNode {
		r.start = time.Now() // the first attempt has had no time limit, so it does not count
	}
	r.failures++
	r.uncertain = r.uncertain || errors.Is(err, ErrUnknown)
	if !isDialFailure(err) {
		r.lastReached = err
	}

	reqErr, ok := errors.AsType[*Error](err)
	if !ok || reqErr.Status != 0 || reqErr.Code == errcode.NodesMissing || r.reason == nil {
		r.reason = err // a node's response says more than a connection error
	}
	if isTransient(err) && reqErr.Status != 0 && reqErr.Request == r.call.name() { // otherwise only a probe has failed
		r.mayHaveArrived = true
	}
}

func (r *retrier) mayRetry(ctx context.Context, err error) bool {
	switch {
	case ctx.Err() != nil:
		return false
	case r.policy == oneRound:
		return r.failures < len(r.client.topology.addresses)
	case r.policy == ownNode && !r.isInDoubt():
		return false
	case errors.Is(err, ErrUnknown) && !r.call.isRetryable():
		return false
	case r.call.needsUpgrade && statusOf(err) == http.StatusServiceUnavailable: // older nodes send no code
		return false
	case r.call.isAtomic() && !r.isInDoubt() && hasCode(err, errcode.Unsupported):
		return false
	}
	return isTransient(err) && time.Since(r.start) <= retryTimeout+r.call.wait
}

// isInDoubt reports whether a write with an idempotency key may have taken effect. Only a response that the cluster
// remembers can then tell.
func (r *retrier) isInDoubt() bool { return r.uncertain && r.call.idempotencyKey != "" }

// backOff waits before the next attempt. It returns false if the call should end with err instead.
func (r *retrier) backOff(ctx context.Context, err error) bool {
	endsRound := r.failures%len(r.client.topology.addresses) == 0
	if r.policy != longRunning {
		return !endsRound || notify.Sleep(ctx, failoverBackoff)
	}
	if !r.notified && (endsRound || statusOf(err) != 0) {
		r.notified = true
		r.client.reportWait(r.reason)
	}
	notify.Sleep(ctx, failoverBackoff) // if ctx is done, the next attempt reports that
	return true
}

// finalError returns the error of a call whose last attempt has failed with err.
func (r *retrier) finalError(ctx context.Context, err error) error {
	if r.policy == longRunning && ctx.Err() == nil {
		return r.reason
	}
	if r.policy == oneRound && ctx.Err() == nil {
		return cmp.Or(r.lastReached, err) // a node that is down must not hide why the others refuse
	}

	reqErr, ok := errors.AsType[*Error](err)
	if !ok || reqErr.Unknown {
		return err
	}

	conditionFailed := reqErr.Status == http.StatusPreconditionFailed
	isRemembered := conditionFailed || reqErr.Status == http.StatusConflict
	switch {
	case r.uncertain && !isRemembered:
		reqErr.Unknown = true
		reqErr.Detail += "; an earlier attempt may have taken effect"
	case conditionFailed && r.mayHaveArrived && !r.call.isRetryable():
		reqErr.Unknown = true
		reqErr.Detail += "; an earlier attempt may have changed it"
	}
	return err
}

// noTimeout leaves it to the context to end a request.
const noTimeout = time.Duration(math.MaxInt64)

// attemptTimeout returns the idle timeout of one attempt. A retryable call leaves time to try every node before
// the deadline of ctx. Any other call waits long, because giving up would make its outcome unknown, and so does
// a large one, which may take long to send.
func (r *retrier) attemptTimeout(ctx context.Context) time.Duration {
	switch {
	case r.policy == ownNode && r.failures == 0:
		return noTimeout
	case !r.call.isRetryable() || len(r.call.body) >= largeBody:
		return retryTimeout + r.call.wait
	}
	return r.client.shareOfDeadline(ctx, idleTimeout) + r.call.wait
}

// shareOfDeadline shortens the timeout for one node, so that all can be tried before the deadline of ctx.
func (c *Client) shareOfDeadline(ctx context.Context, timeout time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(timeout, time.Until(deadline)/time.Duration(len(c.topology.addresses)))
	}
	return timeout
}

// isTransient reports whether another node, or a later attempt, may do better than err.
func isTransient(err error) bool {
	_, ok := errors.AsType[*Error](err)
	return ok && !isRefusal(err) && !isInvalidRequest(err) && !errors.Is(err, errWrongCluster) && !errors.Is(err, lines.ErrTooLong)
}

func isDialFailure(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// isNodeFailure reports whether err is a reason to try another node next. So is a caller that has given up waiting,
// except in a long poll, which normally ends that way.
func (r *retrier) isNodeFailure(ctx context.Context, err error) bool {
	if !isTransient(err) {
		return false
	}
	return ctx.Err() == nil || !r.call.isLongPoll()
}
