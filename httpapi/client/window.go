package client

import (
	"container/list"
	"context"
	"sync"
	"time"

	"pipelinedht/httpapi/frame"
)

// A node that gets more requests than it can serve answers each after its caller has given up. The callers retry, and so
// the overload outlasts its cause. A window keeps the excess in the client instead, where giving up costs nothing and
// certainly has no effect.
//
// It starts open, because a burst that the node can serve must not fail for having waited. Each late answer, and each
// call that waits in vain, narrows it. Each prompt answer widens it by one, so it doubles with each round trip. Prompt and
// late are measured by the caller's own patience, so a node that is merely far or slow is not held back.

const (
	// openWindow is enough for a near node. Beyond it, merged calls would spill over to connections of their own, just
	// when the node can least afford them.
	openWindow = frame.MaxInFlight
	minWindow  = 16
	// reopenAfter is how long a narrowed window outlasts the last sign of overload, if no call queues.
	reopenAfter = 2 * time.Second
	// stallRoom is how many other calls may pass stalled ones in each stallInterval.
	stallRoom = 64
	// maxPatience stands in for a longer one when an answer is judged, since a node refuses what has queued for 2 s.
	maxPatience = 4 * time.Second
	// stallInterval is how long a full window may go without an answer before its calls count as stalled.
	stallInterval = 200 * time.Millisecond
)

// window limits the short calls that are in flight to one node.
type window struct {
	mu         sync.Mutex
	size       int
	inFlight   []*ticket
	queue      list.List     // of *ticket, oldest first; empty unless the window is full
	fastest    time.Duration // the shortest round trip so far
	usual      time.Duration // about the longest recent round trip of a call with few others ahead of it
	lastAnswer time.Time
	wasLate    bool // the last answer
	narrowedAt time.Time
	isWatched  bool // a timer will call checkStall
}

// ticket is one call's place in a window.
type ticket struct {
	key      string
	patience time.Duration // how long the caller waits for this attempt
	since    time.Time     // when it was queued, and then when it was admitted
	ahead    int           // how many calls were in flight then

	index    int           // in window.inFlight
	queued   *list.Element // nil unless it is in window.queue
	admitted chan struct{} // nil if it has never been there
}

// enter waits for a place. Unless it fails, the caller has to leave.
func (w *window) enter(ctx context.Context, t *ticket) error {
	t.since = time.Now()
	w.mu.Lock()
	w.reopenIfCalmLocked(t.since)
	if len(w.inFlight) < w.size {
		w.addLocked(t)
		w.mu.Unlock()
		return nil
	}
	t.admitted = make(chan struct{})
	t.queued = w.queue.PushBack(t)
	w.watchLocked()
	w.mu.Unlock()

	select {
	case <-t.admitted:
		return nil
	case <-ctx.Done():
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if t.queued == nil { // it was admitted meanwhile
		return nil
	}
	w.queue.Remove(t.queued)
	return context.Cause(ctx)
}

// leave gives a place back. isAnswered says that the node has responded, and gaveUp that the caller has stopped waiting.
func (w *window) leave(t *ticket, isAnswered, gaveUp bool) {
	took := time.Since(t.since)
	now := t.since.Add(took)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.removeLocked(t)

	switch {
	case isAnswered:
		w.recordAnswerLocked(t, took, now)
	case gaveUp && took >= min(t.patience/2, stallInterval): // an early cancellation says nothing about the node
		w.narrowLocked(t, now)
	}
	w.advanceLocked(now)
}

func (w *window) recordAnswerLocked(t *ticket, took time.Duration, now time.Time) {
	if w.lastAnswer.IsZero() || took < w.fastest {
		w.fastest = took
	}
	if w.lastAnswer.IsZero() || t.ahead < minWindow {
		w.usual = max(took, w.usual-w.usual/16)
	}
	w.lastAnswer = now

	delay := took - w.usual
	slack := min(t.patience-w.usual, maxPatience)
	w.wasLate = delay > slack/2

	isFar := took < 2*w.fastest
	hasHeldBack := t.admitted != nil || w.queue.Len() > 0
	needsMore := w.size < openWindow || (hasHeldBack && isFar)
	switch {
	case w.wasLate:
		w.narrowLocked(t, now)
	case delay <= slack/4 && needsMore:
		w.size++
	}
}

// narrowLocked takes away one place. If the call was in a crowd, it also moves towards the size of that crowd, which has
// proved too large.
func (w *window) narrowLocked(t *ticket, now time.Time) {
	if t.ahead >= minWindow && t.ahead < w.size {
		w.size -= (w.size - t.ahead) / 4
	}
	w.size = max(w.size-1, minWindow)
	w.narrowedAt = now
}

func (w *window) reopenIfCalmLocked(now time.Time) {
	if w.size < openWindow && w.queue.Len() == 0 && now.Sub(w.narrowedAt) >= reopenAfter {
		w.size = openWindow
	}
}

// isNarrowed reports whether the node has shown signs of overload, and has not made up for them.
func (w *window) isNarrowed() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reopenIfCalmLocked(time.Now())
	return w.size < openWindow
}

// advanceLocked fills the window from the queue. Calls go in order until the oldest is running out of time. Then the
// newest go first, since otherwise each would be sent just before its caller gives up.
func (w *window) advanceLocked(now time.Time) {
	for w.queue.Len() > 0 && len(w.inFlight) < w.size {
		next := w.queue.Front().Value.(*ticket)
		if now.Sub(next.since) > next.patience/4 {
			next = w.queue.Back().Value.(*ticket)
		}
		w.admitLocked(next, now)
	}
}

func (w *window) admitLocked(t *ticket, now time.Time) {
	w.queue.Remove(t.queued)
	t.queued = nil
	t.since = now
	w.addLocked(t)
	close(t.admitted)
}

func (w *window) addLocked(t *ticket) {
	t.index = len(w.inFlight)
	t.ahead = t.index
	w.inFlight = append(w.inFlight, t)
}

func (w *window) removeLocked(t *ticket) {
	last := len(w.inFlight) - 1
	w.inFlight[t.index] = w.inFlight[last]
	w.inFlight[t.index].index = t.index
	w.inFlight[last] = nil
	w.inFlight = w.inFlight[:last]
}

func (w *window) watchLocked() {
	if w.queue.Len() > 0 && !w.isWatched {
		w.isWatched = true
		time.AfterFunc(stallInterval, w.checkStall)
	}
}

// checkStall keeps calls that wait for a locked key or a failover from holding up the others. An overloaded node still
// answers some, or else its last answer was late and it now works for callers that have gone.
func (w *window) checkStall() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	silence := now.Sub(w.lastAnswer)
	if silence >= maxPatience || (silence >= stallInterval && !w.wasLate) {
		w.bypassStalledLocked(now)
	}
	w.isWatched = false
	w.watchLocked()
}

// bypassStalledLocked sends the calls for stalled keys, which would take each new place. Then it makes room for the
// newest of the others.
func (w *window) bypassStalledLocked(now time.Time) {
	stalled := make(map[string]bool)
	for _, t := range w.inFlight {
		stalled[t.key] = true
	}

	room := stallRoom
	for e := w.queue.Back(); e != nil; {
		t := e.Value.(*ticket)
		e = e.Prev()
		switch {
		case stalled[t.key]:
			w.admitLocked(t, now)
		case room > 0:
			room--
			w.admitLocked(t, now)
		}
	}
	w.size = max(w.size, len(w.inFlight)+room)
}

// isServingOthers reports whether the node has answered a call in the second half of a wait that began at start. If so,
// a caller that gives up has not found a fault of the node.
func (w *window) isServingOthers(start time.Time) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return time.Since(w.lastAnswer) < min(time.Since(start)/2, stallInterval)
}
