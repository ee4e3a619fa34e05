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
	// isForKey is set for the calls of one hot key. They are late by nature, so only a call that fails begins to narrow it.
	isForKey bool

	mu         sync.Mutex
	size       int
	inFlight   int
	queue      list.List     // of *ticket, oldest first; empty unless the window is full
	usual      time.Duration // about the longest recent round trip of a call with few others ahead of it
	lastAnswer time.Time
	wasLate    bool // the last answer
	narrowedAt time.Time
	isWatched  bool // a timer will call checkStall
}

// ticket is one call's place in a window.
type ticket struct {
	fastest  time.Duration // the round trip to the node
	patience time.Duration // how long the caller waits for this attempt
	since    time.Time     // when it was queued, and then when it was admitted
	ahead    int           // how many calls were in flight then

	queued   *list.Element // nil unless it is in window.queue
	admitted chan struct{} // nil if it has never been there
}

// enter waits for a place. Unless it fails, the caller has to leave.
func (w *window) enter(ctx context.Context, t *ticket) error {
	t.since = time.Now()
	w.mu.Lock()
	w.reopenIfCalmLocked(t.since)
	if w.inFlight < w.size {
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

// ending is what the end of a call says about the load of its node.
type ending uint8

const (
	saysNothing ending = iota
	answered
	gaveUp
)

// leave gives a place back.
func (w *window) leave(t *ticket, end ending) {
	took := time.Since(t.since)
	now := t.since.Add(took)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.inFlight--

	switch {
	case end == answered:
		w.recordAnswerLocked(t, took, now)
	case end == gaveUp && took >= min(t.patience/2, stallInterval): // an early cancellation says nothing about the node
		w.narrowLocked(t, now)
	}
	w.advanceLocked(now)
}

func (w *window) recordAnswerLocked(t *ticket, took time.Duration, now time.Time) {
	if w.lastAnswer.IsZero() || t.ahead < minWindow {
		w.usual = max(took, w.usual-w.usual/16)
	}
	w.lastAnswer = now

	// Of the time that a call can spare, the node's queue should take between a quarter and a half. The rest is the margin
	// for a window that reacts a round trip late.
	delay := took - w.usual
	slack := min(t.patience-w.usual, maxPatience)
	w.wasLate = delay > slack/2

	isFar := took < 2*t.fastest
	hasHeldBack := t.admitted != nil || w.queue.Len() > 0
	needsMore := w.size < openWindow || (hasHeldBack && isFar)
	switch {
	case w.wasLate && (!w.isForKey || w.size < openWindow):
		w.narrowLocked(t, now)
	case delay <= slack/4 && needsMore:
		w.size++
	}
}

// narrowLocked takes away one place. If the call had many ahead of it, it also moves towards their number, which has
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

// isOverloaded reports whether one more call would only lengthen a queue.
func (w *window) isOverloaded() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.queue.Len() > 0 || (w.wasLate && time.Since(w.lastAnswer) < reopenAfter)
}

// advanceLocked fills the window from the queue. Calls go in order until the oldest is running out of time. Then the
// newest go first, since otherwise each would be sent just before its caller gives up.
func (w *window) advanceLocked(now time.Time) {
	for w.queue.Len() > 0 && w.inFlight < w.size {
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
	t.ahead = w.inFlight
	w.inFlight++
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

// bypassStalledLocked makes room beside the stalled calls, and gives it to the newest of the others.
func (w *window) bypassStalledLocked(now time.Time) {
	w.size = max(w.size, w.inFlight+stallRoom)
	for w.queue.Len() > 0 && w.inFlight < w.size {
		w.admitLocked(w.queue.Back().Value.(*ticket), now)
	}
}
