package client

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/notify"
)

// A call with a short deadline cannot wait for a probe to show that its node is unresponsive, and probes cannot detect
// one dead connection behind a load balancer. So a retryable call that gets no response is hedged (Dean and Barroso,
// "The Tail at Scale"): its attempt keeps running, while another goroutine continues the retry loop at another node or
// on a new connection. The first final result ends both.

const (
	// maxParallelAttempts limits how many attempts of a call may be in flight. It is enough to get past a frozen zone.
	maxParallelAttempts = 5
	// maxFirstShares keeps the first attempt from being hedged too early when there are many addresses. The timeout is
	// normally divided evenly among the nodes, but the first attempt's share is at least a third.
	maxFirstShares = 3
	// maxHedgedCalls limits concurrent hedges while the delay may be due only to a busy node or a locked key. A hedge
	// that wins frees its slot immediately. A hedge that loses keeps the slot for probeAfter, since the node may still
	// be working on the request.
	maxHedgedCalls = 4
)

// errAnswered is the cause with which a call's attempts are cancelled once the call has its result.
var errAnswered = errors.New("another attempt has been answered")

// hedge continues a call's retry loop in parallel with a slow attempt.
type hedge struct {
	timer   *time.Timer
	running sync.WaitGroup
	hasWon  bool
	err     error
}

// mayHedge reports whether the call may have several attempts in flight. Large requests are not hedged, because their
// attempts would slow each other down.
func (r *retrier) mayHedge() bool {
	isLookup := r.call.timeout != 0
	return r.session.node == nil && (r.call.isForAnyNode() || isLookup) && r.call.isRetryable() && len(r.call.body) < largeBody
}

// hedgeDelay returns how long an attempt runs before it is hedged. The delay is normally limited to the attempt's share
// of the timeout, but allows for the round trip to a distant node.
func (r *retrier) hedgeDelay(a *attempt) time.Duration {
	delay := idleTimeout
	if !r.session.failsOver() && (a.call.key() != "" || a.call.isShort() || a.call.timeout != 0) {
		delay = probeAfter // with one address, no probe will abort the attempt
		if a.call.method == http.MethodPatch && !a.call.isLockRenewal {
			// Give a node without a quorum time to reject the renewal. A hedge would turn that ErrNotDone into
			// ErrUnknown.
			delay += noQuorumDelay
		}
	}
	delay = max(delay, probeAfter+a.call.uploadTime()) // a hedge would compete with the upload for a slow link

	share := r.shareOf(a.timeLeft)
	if !r.session.failsOver() && !a.call.isLockRenewal {
		share = max(share, probeAfter) // a new connection is not worth its handshake any sooner
	}

	needed := min(2*a.node.roundTrip.get(), a.timeLeft/2)
	return max(min(delay, share), needed) + a.call.wait
}

// shareOf returns the next attempt's share of timeLeft, for use by hedgeDelay. The first attempt's share is at least a
// third. Later shares are smaller, so that after four frozen nodes, the fifth attempt still has a third of the timeout.
func (r *retrier) shareOf(timeLeft time.Duration) time.Duration {
	maxShares := maxFirstShares
	if len(r.hedgedAttempts) > 0 {
		maxShares = maxParallelAttempts
	}
	return timePerNode(timeLeft, min(len(r.session.cluster.nodes()), maxShares))
}

// timePerNode divides timeLeft evenly among the nodes, counting at least two.
func timePerNode(timeLeft time.Duration, nodes int) time.Duration {
	return max(timeLeft/time.Duration(max(nodes, 2)), time.Millisecond)
}

// armHedge schedules a hedge for attempt a, or returns nil if a should not be hedged. The hedge owns the retrier until
// joinHedge returns.
func (r *retrier) armHedge(ctx context.Context, a *attempt, f attemptFunc) *hedge {
	if !r.hedges || len(r.hedgedAttempts)+1 >= maxParallelAttempts {
		return nil
	}

	delay := r.hedgeDelay(a)
	if delay >= a.timeLeft { // under overload, every call that times out would start a useless goroutine
		return nil
	}
	hasRoom := func(n *node) bool { return !n.limiter.isOverloaded() }
	if a.timeLeft <= resetAfter && !r.call.isLockRenewal && r.session.failsOver() && !slices.ContainsFunc(a.cluster.nodes(), hasRoom) {
		return nil // likewise, since no node is likely to accept a hedge in time
	}

	h := new(hedge)
	h.running.Add(1)
	h.timer = time.AfterFunc(delay, func() {
		defer h.running.Done()
		r.hedgedAttempts = append(r.hedgedAttempts, a)
		h.hasWon, h.err = r.runHedge(ctx, a, delay, f)
		r.hedgedAttempts = r.hedgedAttempts[:len(r.hedgedAttempts)-1]
	})
	return h
}

// runHedge waits until a hedge would not worsen an overload, and then continues the retry loop. hasWon reports whether
// it got a final result.
func (r *retrier) runHedge(ctx context.Context, a *attempt, delay time.Duration, f attemptFunc) (hasWon bool, err error) {
	isExempt := r.call.isLockRenewal || r.call.isLongPoll()
	for waited := delay; a.isReceiving.Swap(false) || !(isExempt || r.isWorthHedging(a, waited)); waited += delay {
		if !notify.Sleep(a.ctx, delay) {
			return false, nil
		}
	}

	if failpoint.On(failpoint.CutAttempts) {
		a.abort(errIdle)
	}

	r.via = anyConnection
	if r.awaits(r.otherNode()) {
		r.via = newConnection
	}
	areBothStalled := a.node.isStalled() && r.otherNode().isStalled() // a hedge would only add to the cluster's backlog
	if r.via == anyConnection && !a.node.hasServedWithin(delay) && !areBothStalled {
		a.node.suspect() // exempt from maxHedgedCalls, since the load only moves to another node
	} else if !isExempt && !r.hasHedgeSlot {
		select {
		case a.cluster.hedges <- struct{}{}:
			r.hasHedgeSlot = true
			defer func() { r.releaseHedgeSlot(hasWon) }()
		case <-a.ctx.Done():
		}
	}
	if a.ctx.Err() != nil {
		return false, nil
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	context.AfterFunc(a.ctx, func() {
		if context.Cause(a.ctx) == errAnswered {
			cancel(errAnswered)
		}
	})

	err = r.run(ctx, f)
	concernsOnlyHedge := errors.Is(err, errTooLate) || statusOf(err) == http.StatusTooManyRequests // only proxies send 429
	if isTransient(err) || concernsOnlyHedge {
		return false, nil
	}
	a.abort(errIdle)
	return true, err
}

// isWorthHedging reports whether to hedge attempt a now. It returns false if the hedge would go to an overloaded node,
// would queue for the same hot key, or would open a new connection before the attempt has waited for probeAfter.
func (r *retrier) isWorthHedging(a *attempt, waited time.Duration) bool {
	n := r.otherNode()
	isQueued := a.node.hotKeys.limiterFor(a.call.txnKeys) != nil && a.node.hasServedWithin(waited/2)
	isOverloaded := n.limiter.isOverloaded() || (!r.awaits(n) && n.pacer.isCongested())
	return !isOverloaded && !isQueued && (!r.awaits(n) || waited >= probeAfter)
}

func (r *retrier) releaseHedgeSlot(hasWon bool) {
	r.hasHedgeSlot = false
	slots := r.session.cluster.hedges
	if hasWon {
		<-slots
	} else {
		time.AfterFunc(probeAfter, func() { <-slots })
	}
}

// joinHedge waits for the hedge of an attempt that has ended with err, and returns the better of their results.
func (r *retrier) joinHedge(h *hedge, err error) error {
	if h == nil || h.timer.Stop() {
		return err
	}

	h.running.Wait()
	if h.hasWon && h.err == nil {
		return nil // the call took effect, whatever this attempt returned
	}
	if !h.hasWon || !isTransient(err) {
		return err
	}
	r.hadUnknownOutcome = r.hadUnknownOutcome || errors.Is(err, ErrUnknown)
	return h.err
}

// isAwaiting reports whether an earlier attempt is still in flight.
func (r *retrier) isAwaiting() bool {
	return slices.ContainsFunc(r.hedgedAttempts, func(a *attempt) bool { return a.ctx.Err() == nil })
}

// awaits reports whether an earlier attempt is still in flight at a node.
func (r *retrier) awaits(n *node) bool {
	return slices.ContainsFunc(r.hedgedAttempts, func(a *attempt) bool { return a.node == n && a.ctx.Err() == nil })
}

// otherNode returns the node for a hedge, preferring nodes where the call has no attempt in flight. The search starts
// one node further after each failure.
func (r *retrier) otherNode() *node {
	c := r.session.cluster
	nodes := c.searchOrder(c.turn.Load() + uint32(r.failures))
	return nodes[max(slices.IndexFunc(nodes, func(n *node) bool { return !r.awaits(n) }), 0)]
}
