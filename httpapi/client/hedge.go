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

// A call with a short deadline cannot wait for the verdict that its node is silent. Nor is there a verdict on one connection
// of a load balancer. So a repeatable call without an answer is hedged (Dean and Barroso, "The Tail at Scale"): its
// attempt goes on, while another goroutine continues the retry loop at another node, or else on a new connection.
// The first final result ends both.

const (
	// maxCopies is how many attempts of a call may be in flight. That is enough to get past a frozen zone.
	maxCopies = 5
	// maxFirstShares lets the first attempt go alone for a third of the deadline, however many addresses there are.
	maxFirstShares = 3
	// maxHedgedCalls is how many calls may be hedged at a time while their nodes may just be busy, or their keys locked.
	// A hedge that helps makes room for the next at once. One that does not keeps its slot for probeAfter, since the node
	// may still be working on it.
	maxHedgedCalls = 4
)

// errAnswered ends the attempts of a call that has its result.
var errAnswered = errors.New("another attempt has been answered")

// hedge is the continuation of a retry loop beside one of its attempts.
type hedge struct {
	timer   *time.Timer
	running sync.WaitGroup
	hasWon  bool
	err     error
}

// mayHedge reports whether a call may have several attempts at once. Large ones would only slow each other.
func (r *retrier) mayHedge() bool {
	isLookup := r.call.timeout != 0
	return r.session.node == nil && (r.call.isForAnyNode() || isLookup) && r.call.isRetryable() && len(r.call.body) < largeBody
}

// hedgeDelay returns how long an attempt goes alone. That is its share of the deadline, but not less than a far node needs.
func (r *retrier) hedgeDelay(a *attempt) time.Duration {
	delay := idleTimeout
	if !r.session.failsOver() && (a.call.key() != "" || a.call.isShort() || a.call.timeout != 0) {
		delay = probeAfter // there is no probe to wait for
		if a.call.method == http.MethodPatch && !a.call.isUrgent {
			delay += refusalTime // a second copy would turn that ErrNotDone into ErrUnknown
		}
	}

	share := r.shareOf(a.timeLeft)
	if !r.session.failsOver() && !a.call.isUrgent {
		share = max(share, probeAfter) // a new connection is not worth its handshake any sooner
	}

	needed := min(2*a.node.roundTrip.get(), a.timeLeft/2)
	return max(min(delay, share), needed) + a.call.wait
}

// shareOf returns the part of the remaining time that the next attempt has to itself. A call that needs less than a third
// of its deadline is sent once. If four nodes in a row are frozen, the fifth copy still has that third.
func (r *retrier) shareOf(timeLeft time.Duration) time.Duration {
	maxShares := maxFirstShares
	if len(r.awaited) > 0 {
		maxShares = maxCopies
	}
	return timePerNode(timeLeft, min(len(r.session.cluster.nodes()), maxShares))
}

// timePerNode returns how long each node may take if so many, and at least two, are to be asked in time.
func timePerNode(timeLeft time.Duration, nodes int) time.Duration {
	return max(timeLeft/time.Duration(max(nodes, 2)), time.Millisecond)
}

// armHedge returns nil if the attempt is not to be hedged. Otherwise the hedge owns the retrier until joinHedge.
func (r *retrier) armHedge(ctx context.Context, a *attempt, f attemptFunc) *hedge {
	if !r.hedges || len(r.awaited)+1 >= maxCopies {
		return nil
	}

	delay := r.hedgeDelay(a)
	if delay >= a.timeLeft { // in an overload, each call that times out would start a goroutine in vain
		return nil
	}

	h := new(hedge)
	h.running.Add(1)
	h.timer = time.AfterFunc(delay, func() {
		defer h.running.Done()
		r.awaited = append(r.awaited, a)
		h.hasWon, h.err = r.runBeside(ctx, a, delay, f)
		r.awaited = r.awaited[:len(r.awaited)-1]
	})
	return h
}

// runBeside continues the loop as soon as that feeds no overload, and reports whether it has got a final result.
func (r *retrier) runBeside(ctx context.Context, a *attempt, delay time.Duration, f attemptFunc) (hasWon bool, err error) {
	isExempt := r.call.isUrgent || r.call.isLongPoll()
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
	if r.via == anyConnection && !a.node.hasAnsweredWithin(delay) {
		a.node.suspect() // the load only moves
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
	concernsOnlyHedge := errors.Is(err, errTooLate) || statusOf(err) == http.StatusTooManyRequests // only proxies send that
	if isTransient(err) || concernsOnlyHedge {
		return false, nil
	}
	a.abort(errIdle)
	return true, err
}

// isWorthHedging rules out a node that is overloaded, a second place in the queue for a hot key, and the handshake of a
// new connection before the old one is silent.
func (r *retrier) isWorthHedging(a *attempt, waited time.Duration) bool {
	n := r.otherNode()
	isQueued := a.node.hotKeys.windowFor(a.call.txnKeys) != nil && a.node.hasAnsweredWithin(waited/2)
	return !n.window.isOverloaded() && !isQueued && (!r.awaits(n) || waited >= probeAfter)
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
		return nil // whatever this attempt was told, the call has taken effect
	}
	if !h.hasWon || !isTransient(err) {
		return err
	}
	r.uncertain = r.uncertain || errors.Is(err, ErrUnknown)
	return h.err
}

// isAwaiting reports whether an earlier attempt is still in flight.
func (r *retrier) isAwaiting() bool {
	return slices.ContainsFunc(r.awaited, func(a *attempt) bool { return a.ctx.Err() == nil })
}

// awaits reports whether an earlier attempt is still in flight at a node.
func (r *retrier) awaits(n *node) bool {
	return slices.ContainsFunc(r.awaited, func(a *attempt) bool { return a.node == n && a.ctx.Err() == nil })
}

// otherNode returns the node for a hedge, which is one without an attempt if there is any. Each failure moves it on.
func (r *retrier) otherNode() *node {
	c := r.session.cluster
	nodes := c.searchOrder(c.turn.Load() + uint32(r.failures))
	return nodes[max(slices.IndexFunc(nodes, func(n *node) bool { return !r.awaits(n) }), 0)]
}
