package client

import (
	"cmp"
	"context"
	"errors"
	"math"
	"net"
	"net/http"
	"slices"
	"time"

	"pipelinedht/httpapi/errcode"
	"pipelinedht/httpapi/record/lines"
	"pipelinedht/partition/notify"
)

// This file has the retry loop. Any call may be retried if it was never sent, or if a node rejected it with 503 or 421.
// After no response or another 5xx, only reads and the writes below may be retried. The earlier request can survive in
// a kernel, a proxy or a frozen node, and arrive after the call has returned:
//
//	write                                      why a delayed duplicate is harmless
//	transaction, add, conditional put or       The cluster stores the result under its idempotency key, for 5 minutes.
//	  delete; any with RetryAllWrites
//	renewal by version or with                 Likewise.
//	  RetryAllWrites; request for a lock
//	a lock's own renewal                       All renewals set the same TTL, and require the holder's version.
//	opening, renewing or releasing a cut       It changes no key, and views that nobody renews are closed.
//	RecordBackup                               The cluster keeps the later time.
//	a batch of a restore                       It has a deadline; see restore_deadline.go.
//
// A proxy that returns a 503 may already have delivered the request to another node. So if a retried write fails its
// condition, the first attempt may have changed the key, and the result is ErrUnknown. Proxies may also resend any
// write that has an Idempotency-Key header, so for such a write even a node's own 503 or 421 leaves the outcome
// unknown. The exception is no_space, because a full primary still returns the stored result for a duplicate.

// policy says where and for how long a request is retried.
type policy uint8

const (
	// ownNode uses only the session's node, or else the first address. Apart from hedges, it retries only a call for keys
	// at an address that has worked before, a write with an idempotency key and an unknown outcome, or a call rejected by
	// a node that has left its cluster.
	ownNode policy = iota + 1
	// anyNode starts at the key's primary, and then rotates through the addresses for retryTimeout.
	anyNode
	// oneRound tries each address once, whatever the errors are, so that wrong addresses fail fast.
	oneRound
	// longRunning rotates until there has been no progress for retryTimeout, and calls Client.Waits meanwhile.
	longRunning
)

// policyFor returns the policy of a call. Calls about one node, such as Leave, never fail over.
func (s session) policyFor(call *call) policy {
	switch {
	case s.node != nil:
		return ownNode
	case call.policy != 0:
		return call.policy
	case s.failsOver() && call.isForAnyNode():
		return anyNode
	}
	return ownNode
}

// retrier has the history of one call across its attempts. Only one goroutine at a time runs its loop: see call_hedge.go.
type retrier struct {
	session session
	call    *call
	policy  policy
	hedges  bool

	token             string         // the token of the latest attempt
	age               stopwatch      // time since the call began; set only with an idempotency key
	start             time.Time      // retryTimeout runs from here
	failures          int            // failed attempts since the last progress
	reconnects        int            // attempts that ended with a wrongConnection error
	via               connectionKind // the connection for the next attempt
	hedgedAttempts    []*attempt     // earlier attempts whose hedges are running
	hasHedgeSlot      bool           // the call holds a slot in cluster.hedges
	misdirected       []*node        // the nodes that are in another cluster
	mayHaveArrived    bool           // an earlier attempt got a response, so it may have reached a node
	hadUnknownOutcome bool           // an earlier attempt had an unknown outcome
	lastReached       error          // the last error other than a dial failure

	untrusted certificateFailure // the target of session.untrusted, unless this call is part of another call

	// Only the longRunning policy uses these fields.
	reason    error // the most informative error since the last progress
	notified  bool  // Client.Waits has been called since the last progress
	isEndless bool  // retryTimeout does not apply
}

// attemptFunc makes one attempt, using the given context. In a long-running operation, it may make several calls to the
// attempt's node.
type attemptFunc func(context.Context, *attempt) error

func (s session) newRetrier(call *call) *retrier {
	r := &retrier{session: s, call: call, policy: s.policyFor(call), token: s.token, start: time.Now()}
	r.session.untrusted = cmp.Or(s.untrusted, &r.untrusted)
	if call.idempotencyKey != "" {
		r.age = s.cluster.pool.startStopwatch()
	}
	return r
}

// run calls f until it succeeds, or a retry is ruled out.
func (r *retrier) run(ctx context.Context, f attemptFunc) error {
	for {
		isFirst := r.failures == 0
		err := r.try(ctx, f)
		if err == nil {
			if c := r.session.cluster; !c.hasWorked.Load() && r.call.isForAnyNode() && r.session.node == nil {
				c.hasWorked.Store(true)
			}
			return nil
		}

		// A wrongConnection error does not count against the node. Each one uses up a connection, so the pool's size
		// bounds these retries.
		wrong := wrongConnectionOf(err)
		if wrong != nil && ctx.Err() == nil && r.reconnects < idleConnections {
			r.reconnects++
			r.via = wrong.next
			continue
		}
		if r.hasNewToken(statusOf(err)) && errors.Is(err, ErrNotDone) && ctx.Err() == nil {
			continue
		}
		r.nameTokenSource(err)

		if (isFirst || r.failures == 0) && r.policy != anyNode {
			r.start = time.Now() // the first attempt, or one that made progress, does not count towards retryTimeout
		}
		r.recordFailure(err)
		if !r.mayRetry(ctx, err) || !r.backOff(ctx, err) {
			return r.untrusted.addTo(r.finalError(ctx, err))
		}
	}
}

// try makes one attempt at the best node, and hedges it if it takes long.
func (r *retrier) try(ctx context.Context, f attemptFunc) error {
	a := &attempt{call: r.call, via: r.via, timeout: r.attemptTimeout(), isFirstDelivery: !r.hadUnknownOutcome && !r.isAwaiting()}
	if err := r.chooseToken(); err != nil {
		return r.call.fail(invalidRequest{err}, false)
	}
	if err := r.pickNode(ctx, a); err != nil {
		return err
	}
	a.token = r.token
	if r.call.idempotencyKey != "" && r.age.elapsed() > maxIdempotentAge {
		return r.call.fail(invalidRequest{errTooLate}, false)
	}
	if r.call.idempotencyKey != "" && r.call.isLongPoll() { // make all attempts stop waiting at the same time
		a.call = new(*r.call)
		a.call.wait = max(r.call.wait-r.age.elapsed().Truncate(time.Second), 0)
	}

	hadTime := ctx.Err() == nil // otherwise a failure says nothing about the node
	takesAnyResponse := r.policy == ownNode && !r.call.proxyMayRetry() && !r.isAwaiting()
	a.ctx, a.abort = context.WithCancelCause(ctx)
	a.timeLeft = effectiveTimeout(ctx, noTimeout)
	h := r.armHedge(ctx, a, f)
	err := f(a.ctx, a)
	a.untrusted.observe(a, err)

	isAnswered := !isTransient(err) || (takesAnyResponse && statusOf(err) != 0)
	if !isAnswered {
		a.abort(nil)
	} else if !r.call.isStream {
		a.abort(errAnswered)
	}
	if err != nil && hadTime {
		r.avoidFailedNode(ctx, a, err)
	}

	result := r.joinHedge(h, err)
	if hasCode(err, errcode.WrongCluster) {
		r.misdirected = append(r.misdirected, a.node)
	}
	return result
}

// pickNode chooses the node of an attempt, and gives the attempt a session for that node.
func (r *retrier) pickNode(ctx context.Context, a *attempt) error {
	s, c := r.session, r.session.cluster
	isFirst := r.failures == 0
	switch {
	case r.policy == ownNode && isFirst, s.node != nil:
		a.session = s
		a.node = cmp.Or(s.node, c.home)
		return nil
	case r.isAwaiting():
		a.session = s.at(r.otherNode())
		return nil
	case r.policy == anyNode && isFirst:
		c.rebalanceIfDue(s.targetCluster())
		if primary := s.routeTo(r.call.key()); primary != nil {
			a.session = s.at(primary)
			a.isRouted = true
			return nil
		}
	}

	if err := r.ensureCluster(ctx); err != nil {
		return err
	}
	turn := c.turn.Load()
	if isFirst || r.policy != oneRound { // a single round must skip no node
		turn = c.chooseTurn(!isFirst)
	}
	a.session = s.at(c.nodeAt(turn))
	return nil
}

// avoidFailedNode makes later attempts and other calls avoid the attempt's node if err is a node failure. A caller's
// timeout counts as a node failure, except in long polls, where timeouts are normal.
func (r *retrier) avoidFailedNode(ctx context.Context, a *attempt, err error) {
	hasFailed := r.policy == oneRound || (isTransient(err) && (ctx.Err() == nil || !r.call.isLongPoll()))
	if r.policy == ownNode || !hasFailed || wrongConnectionOf(err) != nil || context.Cause(ctx) == errAnswered {
		return
	}

	// Keep routing to the primary after a cancellation, which is common, or if the primary is merely busy. Going
	// through other nodes would only add to its load.
	if a.isRouted && !a.nodeWasBusy && !errors.Is(ctx.Err(), context.Canceled) {
		a.node.avoid()
	}
	// Stay with a busy node too, because moving would need new connections.
	if turn := a.cluster.turn.Load(); !a.isRouted && !a.nodeWasBusy && a.cluster.nodeAt(turn) == a.node {
		a.cluster.turn.CompareAndSwap(turn, turn+1) // unless another call has already moved on
	}
}

// ensureCluster looks up the cluster's ID if the ID is unknown, or if every node has reported being in another cluster.
func (r *retrier) ensureCluster(ctx context.Context) error {
	s := r.session
	mayBeMember := func(n *node) bool { return !slices.Contains(r.misdirected, n) }
	if s.knowsCluster() && slices.ContainsFunc(s.cluster.nodes(), mayBeMember) {
		return nil
	}
	if s.clusterID != "" {
		return wrongClusterError(r.call.name())
	}

	r.misdirected = nil
	err := s.findCluster(ctx)
	if r.policy == longRunning {
		return nil // a node in another cluster will reject the request itself
	}
	if r.call.isWrite() || errors.Is(err, errWrongCluster) {
		return err
	}
	return nil // a read may succeed even if no node is ready
}

func (r *retrier) recordFailure(err error) {
	r.failures++
	r.via = anyConnection
	if r.mayReachMember(err) {
		r.via = newConnection // other open connections may lead to the same node
	}
	r.hadUnknownOutcome = r.hadUnknownOutcome || errors.Is(err, ErrUnknown)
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
	failsFast := r.policy == ownNode && !r.isAwaiting() && !r.mayBeRestarting(err)
	switch {
	case ctx.Err() != nil:
		return false
	case r.mayReachMember(err) && errors.Is(err, ErrNotDone):
		return true
	case r.policy == oneRound:
		return r.failures < len(r.session.cluster.nodes())
	// The paused node rejected the write only because it has an idempotency key, so retry even with a single address.
	case r.call.hidesKey && isPauseRejection(err):
		return time.Since(r.start) <= retryTimeout
	case failsFast && !r.isInDoubt():
		return false
	case failsFast && r.call.idempotent && r.failures > 1:
		return false // a caller that renews periodically should learn quickly that its only node is down
	case errors.Is(err, ErrUnknown) && !r.call.isRetryable():
		return false
	case r.call.layout == nil && hasCode(err, errcode.Unsupported):
		return false
	case r.call.lacksSpaceForReceipt(err):
		return false
	}
	return isTransient(err) && (r.isEndless || time.Since(r.start) <= retryTimeout+r.call.wait)
}

// mayBeRestarting reports whether to wait for the Client's only address, because it has worked before and err may be due to
// a restart. An address that has never worked may be wrong. A lock repeats its own renewals.
func (r *retrier) mayBeRestarting(err error) bool {
	c := r.session.cluster
	if r.session.node != nil || c.isOfOneNode || !c.hasWorked.Load() || !r.call.isForAnyNode() || r.call.isLockRenewal {
		return false
	}

	failure, ok := errors.AsType[*Error](err)
	if !ok {
		return false
	}
	switch failure.Code {
	case "": // there was no response, or it is a proxy's
		return failure.Status == 0 || failure.Status >= http.StatusBadGateway
	case errcode.Unavailable:
		return failure.Subcode != errcode.ReplicaCorrupt
	}
	return false
}

// mayReachMember reports whether to retry on a new connection after the Client's only address led to a node that has
// left its cluster. A load balancer may then pick another node. The retries are few, because there may be no load
// balancer.
func (r *retrier) mayReachMember(err error) bool {
	const maxRetries = 3
	hasOneAddress := r.session.node == nil && !r.session.failsOver()
	isForAnyMember := r.call.isForAnyNode() || r.policy == oneRound
	return hasOneAddress && isForAnyMember && hasCode(err, errcode.LeftCluster) && r.failures <= maxRetries
}

// isInDoubt reports whether a write with an idempotency key may have taken effect. Only a result that the cluster
// stores under that key can settle the outcome.
func (r *retrier) isInDoubt() bool { return r.hadUnknownOutcome && r.call.idempotencyKey != "" }

// backOff waits before the next attempt. It returns false if the call should end with err instead.
func (r *retrier) backOff(ctx context.Context, err error) bool {
	endsRound := r.failures%len(r.session.cluster.nodes()) == 0
	if r.policy != longRunning {
		return !endsRound || notify.Sleep(ctx, jittered(failoverBackoff))
	}
	if !r.notified && (endsRound || statusOf(err) != 0) {
		r.notified = true
		r.session.reportWait(r.untrusted.addTo(r.reason))
	}

	pause := failoverBackoff
	if r.isEndless && endsRound {
		pause = min(max(time.Since(r.start)/10, failoverBackoff), maxWatchBackoff)
	}
	notify.Sleep(ctx, jittered(pause)) // if ctx is done, the next attempt reports that
	return true
}

// finalError returns the error of a call whose last attempt has failed with err.
func (r *retrier) finalError(ctx context.Context, err error) error {
	if r.policy == longRunning && ctx.Err() == nil {
		return r.reason
	}
	if r.policy == oneRound && ctx.Err() == nil {
		return cmp.Or(r.lastReached, err) // a node that is down must not hide the other nodes' errors
	}

	reqErr, ok := errors.AsType[*Error](err)
	if !ok || reqErr.Unknown {
		return err
	}

	conditionFailed := reqErr.Status == http.StatusPreconditionFailed
	isRemembered := conditionFailed || reqErr.Status == http.StatusConflict
	switch {
	case r.hadUnknownOutcome && !isRemembered:
		reqErr.markUnknown("an earlier attempt may have taken effect")
	case conditionFailed && r.mayHaveArrived && !r.call.isRetryable():
		reqErr.markUnknown("an earlier attempt may have changed the key")
	}
	return err
}

// noTimeout leaves it to the context to end a request.
const noTimeout = time.Duration(math.MaxInt64)

// attemptTimeout returns the idle timeout of the next attempt.
func (r *retrier) attemptTimeout() time.Duration {
	switch {
	case r.call.timeout != 0:
		return r.call.timeout
	case r.policy == ownNode && r.isAwaiting(): // no probe would abort a hedge on a dead connection
		return idleTimeout + r.call.uploadTime() + r.call.wait
	case r.policy == ownNode && r.failures == 0:
		return noTimeout
	}
	return max(retryTimeout, idleTimeout+r.call.uploadTime()) + r.call.wait
}

// isTransient reports whether a call that failed with err may succeed later or at another node.
func isTransient(err error) bool {
	_, ok := errors.AsType[*Error](err)
	return ok && !isRejection(err) && !isInvalidRequest(err) && !errors.Is(err, errWrongCluster) && !errors.Is(err, lines.ErrTooLong)
}

// isPauseRejection reports whether a node rejected a write because the node was paused for a long time.
func isPauseRejection(err error) bool {
	reqErr, ok := errors.AsType[*Error](err)
	return ok && reqErr.Subcode == errcode.Paused
}

func isDialFailure(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}
