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
// Like TCP's congestion window, it follows the round trips. While calls queue, each prompt answer widens it by one, so
// it doubles with each round trip. Each late answer, and each call that ends without one, narrows it by one. Prompt and
// late are measured by the caller's own patience, so a node that is merely far or slow is not held back.

const (
	initialWindow = 64
	minWindow     = 16
	// mergedWindow is enough for a near node. Beyond frame.MaxInFlight, calls would spill over to connections of their
	// own, just when the node can least afford them. The rest is for cancelled calls that are not answered yet.
	mergedWindow = frame.MaxInFlight * 3 / 4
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
	lastAnswer time.Time
	isWatched  bool // a timer will call checkStall
}

// ticket is one call's place in a window.
type ticket struct {
	key      string
	patience time.Duration // how long the caller waits for this attempt
	since    time.Time     // when it was queued, and then when it was admitted
	overlaps bool          // other calls were in flight then
	isMerged bool

	index    int           // in window.inFlight
	queued   *list.Element // nil unless it is in window.queue
	admitted chan struct{} // nil if it has never been there
}

// enter waits for a place. Unless it fails, the caller has to leave.
func (w *window) enter(ctx context.Context, t *ticket) error {
	t.since = time.Now()
	w.mu.Lock()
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

	if isAnswered {
		if w.lastAnswer.IsZero() || took < w.fastest {
			w.fastest = took
		}
		w.lastAnswer = now
	}

	delay := took - w.fastest
	slack := min(t.patience-w.fastest, maxPatience)
	isFar := delay < w.fastest
	isEnough := t.isMerged && w.size >= mergedWindow && !isFar
	hasHeldBack := t.admitted != nil || w.queue.Len() > 0
	switch {
	case gaveUp, delay > slack/2:
		w.size = max(w.size-1, minWindow)
	case isAnswered && delay <= slack/4 && hasHeldBack && !isEnough:
		w.size++
	}
	w.advanceLocked(now)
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
	t.overlaps = t.index > 0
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
// answers some, so only a window without any answer is widened.
func (w *window) checkStall() {
	w.mu.Lock()
	defer w.mu.Unlock()
	now := time.Now()
	if now.Sub(w.lastAnswer) >= stallInterval {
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

	room := initialWindow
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
