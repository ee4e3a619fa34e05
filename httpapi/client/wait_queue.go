package client

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// waitQueue orders the calls that wait inside the Client. Its owner's mutex guards it.
//
// In an overload, a FIFO queue would release every call just before its deadline, and all of them would time out. So
// the newest call goes first if the oldest has used a quarter of its timeout and has much less time left. A call with a
// long deadline does not starve: it becomes the oldest once the calls ahead of it have timed out.
type waitQueue struct {
	waiters list.List // *waiter values, oldest first
}

// waiter is one call's place in a waitQueue.
type waiter struct {
	since   time.Time
	timeout time.Duration // how long after since the caller gives up

	queued    *list.Element // nil unless the call is in the queue
	woken     chan struct{} // closed when the queue releases the call; nil if the call never queued
	wasOldest bool          // the call was released from the front, and returns there if it must wait again
}

func newWaiter(ctx context.Context, timeout time.Duration) *waiter {
	return &waiter{since: time.Now(), timeout: effectiveTimeout(ctx, timeout)}
}

func (w *waiter) timeLeft(now time.Time) time.Duration { return w.timeout - max(now.Sub(w.since), 0) }

func (q *waitQueue) len() int { return q.waiters.Len() }

// wait queues w, and unlocks mu until w is woken or ctx is done. It returns nil if w was woken, even if ctx is done too,
// so that the caller can pass on whatever it was woken for.
func (q *waitQueue) wait(ctx context.Context, mu *sync.Mutex, w *waiter) error {
	w.woken = make(chan struct{})
	if w.wasOldest {
		w.queued = q.waiters.PushFront(w)
	} else {
		w.queued = q.waiters.PushBack(w)
	}

	mu.Unlock()
	select {
	case <-w.woken:
	case <-ctx.Done():
	}
	mu.Lock()

	if w.queued == nil {
		return nil
	}
	q.waiters.Remove(w.queued)
	return context.Cause(ctx)
}

// next returns the waiter that should go next. The queue must not be empty.
func (q *waitQueue) next(now time.Time) *waiter {
	oldest, newest := q.oldest(), q.newest()
	if oldest.timeLeft(now) < min(oldest.timeout, newest.timeLeft(now))/4*3 {
		return newest
	}
	return oldest
}

func (q *waitQueue) oldest() *waiter { return q.waiters.Front().Value.(*waiter) }

func (q *waitQueue) newest() *waiter { return q.waiters.Back().Value.(*waiter) }

func (q *waitQueue) wake(w *waiter) {
	w.wasOldest = w.queued == q.waiters.Front()
	q.waiters.Remove(w.queued)
	w.queued = nil
	close(w.woken)
}

// gate is a cancellable mutex whose waiters are ordered by a waitQueue.
type gate struct {
	mu     sync.Mutex
	isHeld bool
	queue  waitQueue
}

// enter waits for the gate. If it returns nil, the caller must call leave.
func (g *gate) enter(ctx context.Context, w *waiter) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.isHeld {
		return g.queue.wait(ctx, &g.mu, w)
	}
	g.isHeld = true
	return nil
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.isHeld = g.queue.len() > 0
	if g.isHeld {
		g.queue.wake(g.queue.next(time.Now()))
	}
}
