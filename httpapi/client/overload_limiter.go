package client

import (
	"context"
	"sync"
	"time"

	"pipelinedht/httpapi/frame"
)

// An overloaded node responds to each request only after the caller has timed out. The callers retry, so the overload
// outlasts its cause. A concurrency limiter queues the excess calls in the client instead, where a timeout costs
// nothing and certainly has no effect. docs/internals/overload.md lists all rules against overload.
//
// The limit starts high, because a burst that the node can serve must not time out in the queue. Each late response or
// timeout decreases the limit. Each prompt response increases it by one, so it doubles every round trip. "Prompt" and
// "late" are relative to the caller's timeout, so a node that is merely distant or slow is not throttled.

const (
	// initialLimit is enough for a nearby node. Further calls would overflow the multiplexed connection and open their
	// own connections, just when the node can least afford that.
	initialLimit = frame.MaxInFlight
	minLimit     = 16
	// resetAfter is how long after the last decrease the limit returns to initialLimit, provided that no call is
	// queued.
	resetAfter = 2 * time.Second
	// stallAllowance is how many more calls are admitted per stallInterval while the calls in flight are stalled.
	stallAllowance = 64
	// maxSlack caps the caller's timeout when deciding whether a response is late, since a node rejects requests that
	// have queued for 2 s.
	maxSlack = 4 * time.Second
	// stallInterval is how long a full limiter may go without a response before its calls count as stalled.
	stallInterval = 200 * time.Millisecond
)

// limiter is an adaptive limit on the number of short calls in flight to one node.
type limiter struct {
	// isForKey marks the limiter of one hot key. Late responses are normal there, so only a timeout causes the first
	// decrease.
	isForKey bool

	mu            sync.Mutex
	limit         int
	inFlight      int
	queue         waitQueue     // empty unless the limit is reached
	baseline      time.Duration // latency without queueing: decaying maximum over calls that had few others ahead
	lastResponse  time.Time
	lastTimeout   time.Time
	wasLate       bool // the last response was late
	decreasedAt   time.Time
	hasStallTimer bool // a timer will call checkStall
}

// ticket is one call's state in a limiter.
type ticket struct {
	waiter     // since is reset on admission
	ahead  int // number of other calls in flight at admission
}

// enter waits until the call is admitted. If it returns nil, the caller must call leave.
func (w *limiter) enter(ctx context.Context, t *ticket) error {
	t.since = time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	w.resetIfRecoveredLocked(t.since)

	if w.inFlight < w.limit {
		w.inFlight++
	} else {
		w.armStallTimerLocked()
		if err := w.queue.wait(ctx, &w.mu, &t.waiter); err != nil {
			return err
		}
	}
	t.ahead = w.inFlight - 1
	return nil
}

// loadSignal is what a finished call indicates about its node's load.
type loadSignal uint8

const (
	signalNone loadSignal = iota
	signalResponse
	signalTimeout
)

// leave releases the call's slot, adjusts the limit, and admits queued calls.
func (w *limiter) leave(t *ticket, signal loadSignal) {
	took := time.Since(t.since)
	now := t.since.Add(took)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight--
	w.queue.recordService(took)

	switch {
	case signal == signalResponse:
		w.recordResponseLocked(t, took, now)
	case signal == signalTimeout && took >= min(t.timeout/2, stallInterval): // an early cancellation says nothing about the node
		w.recordTimeoutLocked(t, took, now)
	}
	w.advanceLocked(now)
}

func (w *limiter) recordResponseLocked(t *ticket, took time.Duration, now time.Time) {
	// After a timeout, the node may still be working on calls that t.ahead does not count.
	if w.lastResponse.IsZero() || (t.ahead < minLimit && now.Sub(w.lastTimeout) >= resetAfter) {
		w.baseline = max(took, w.baseline-w.baseline/16)
	}
	w.lastResponse = now

	// Aim for a queueing delay at the node of a quarter of the slack (the timeout minus the baseline latency). Growth
	// stops at an eighth, because the limit has doubled by the time that a response shows its effect.
	delay := took - w.baseline
	slack := min(t.timeout-w.baseline, maxSlack)
	w.wasLate = delay > slack/2

	switch {
	case w.wasLate && (!w.isForKey || w.limit < initialLimit):
		w.decreaseLocked(t, now)
	case delay <= slack/8 && w.limit < initialLimit:
		w.limit++
	}
}

func (w *limiter) recordTimeoutLocked(t *ticket, took time.Duration, now time.Time) {
	w.lastTimeout = now
	// A call that has spent much of its time in the queue times out before its response could count as late.
	w.wasLate = w.wasLate || (t.woken != nil && took < t.timeout/4*3)
	w.decreaseLocked(t, now)
}

// decreaseLocked reduces the limit by one. If the call had many others ahead of it, that concurrency has proved too
// high, so the limit also moves a quarter of the way down to t.ahead.
func (w *limiter) decreaseLocked(t *ticket, now time.Time) {
	if t.ahead >= minLimit && t.ahead < w.limit {
		w.limit -= (w.limit - t.ahead) / 4
	}
	w.limit = max(w.limit-1, minLimit)
	w.decreasedAt = now
}

func (w *limiter) resetIfRecoveredLocked(now time.Time) {
	if w.limit < initialLimit && w.queue.len() == 0 && now.Sub(w.decreasedAt) >= resetAfter {
		w.limit = initialLimit
	}
}

// isOverloaded reports whether one more call would only lengthen a queue.
func (w *limiter) isOverloaded() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.queue.len() > 0 || (w.wasLate && time.Since(w.lastResponse) < resetAfter)
}

// advanceLocked admits queued calls up to the limit.
func (w *limiter) advanceLocked(now time.Time) {
	for w.queue.len() > 0 && w.inFlight < w.limit {
		w.admitLocked(w.queue.next(now), now)
	}
}

func (w *limiter) admitLocked(call *waiter, now time.Time) {
	call.since = now
	w.inFlight++
	w.queue.wake(call)
}

func (w *limiter) armStallTimerLocked() {
	if !w.hasStallTimer {
		w.hasStallTimer = true
		time.AfterFunc(stallInterval, w.checkStall)
	}
}

// checkStall admits more calls if no responses arrive, so that calls waiting for a locked key or a failover do not
// block the rest. After a late response it waits longer, because the node may be overloaded and working on calls that
// have already timed out.
func (w *limiter) checkStall() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	silence := now.Sub(w.lastResponse)
	if silence >= maxSlack || (silence >= stallInterval && !w.wasLate) {
		w.bypassStalledLocked(now)
	}
	w.hasStallTimer = false
	if w.queue.len() > 0 {
		w.armStallTimerLocked()
	}
}

// bypassStalledLocked raises the limit above the number of stalled calls, and admits the newest queued calls.
func (w *limiter) bypassStalledLocked(now time.Time) {
	w.limit = max(w.limit, w.inFlight+stallAllowance)
	for w.queue.len() > 0 && w.inFlight < w.limit {
		w.admitLocked(w.queue.newest(), now)
	}
}
