package client

import (
	"container/list"
	"context"
	"sync"
	"time"
)

// waitQueue orders the calls that wait inside the Client, by the rule that docs/internals/overload.md states for all
// clients. Its owner's mutex guards it.
//
// In an overload, a plain FIFO queue would release every call just before its deadline, and all of them would time out.
// Releasing the newest call would make a fixed pool of workers starve each other. So the queue is first in, first out,
// but skips the calls that probably cannot finish in time.
type waitQueue struct {
	waiters   list.List     // *waiter values, oldest first
	unskipped *list.Element // the oldest waiter that next has not skipped; nil if there is none
	service   time.Duration // moving average of how long a call takes after it has left the queue
}

// waiter is one call's place in a waitQueue.
type waiter struct {
	since   time.Time
	timeout time.Duration // how long after since the caller gives up

	queued *list.Element // nil unless the call is in the queue
	woken  chan struct{} // closed when the queue releases the call; nil if the call never queued
	err    error         // set if the queue's owner has released the call only to fail it
}

func newWaiter(ctx context.Context, timeout time.Duration) *waiter {
	return &waiter{since: time.Now(), timeout: effectiveTimeout(ctx, timeout)}
}

func (q *waitQueue) len() int { return q.waiters.Len() }

// wait queues w, and unlocks mu until w is woken or ctx is done. It returns w.err if w was woken, even if ctx is done too,
// so that the caller can pass on whatever it was woken for.
func (q *waitQueue) wait(ctx context.Context, mu *sync.Mutex, w *waiter) error {
	q.add(w)
	w.woken = make(chan struct{})

	mu.Unlock()
	select {
	case <-w.woken:
	case <-ctx.Done():
	}
	mu.Lock()

	if w.queued == nil {
		return w.err
	}
	q.remove(w)
	return context.Cause(ctx)
}

// add puts w at the end of the queue. A call that was woken in vain returns to its place instead.
func (q *waitQueue) add(w *waiter) {
	var younger *list.Element
	if w.woken != nil {
		younger = q.unskipped
	}
	for younger != nil && younger.Value.(*waiter).since.Before(w.since) {
		younger = younger.Next()
	}

	if younger == nil {
		w.queued = q.waiters.PushBack(w)
	} else {
		w.queued = q.waiters.InsertBefore(w, younger)
	}
	if q.unskipped == younger {
		q.unskipped = w.queued
	}
}

// recordService records how long a call took after it had left the queue. A call that timed out counts too, so a margin
// that is too small grows.
func (q *waitQueue) recordService(took time.Duration) { q.service += (took - q.service) / 8 }

// hasTime reports whether w has time for the usual service and a reserve. The reserve is capped, so that a pool of workers
// whose calls take up to three quarters of their timeout is served strictly in order.
func (q *waitQueue) hasTime(w *waiter, now time.Time) bool {
	timeLeft := w.timeout - max(now.Sub(w.since), 0)
	return timeLeft > q.service+min(q.service, w.timeout/4)
}

// next returns the oldest waiter that has enough time, or else the newest. The queue must not be empty.
//
// A skipped waiter is considered again only when it is the oldest, which keeps the cost per call constant.
func (q *waitQueue) next(now time.Time) *waiter {
	if oldest := q.oldest(); q.hasTime(oldest, now) {
		return oldest
	}
	for ; q.unskipped != nil; q.unskipped = q.unskipped.Next() {
		if w := q.unskipped.Value.(*waiter); q.hasTime(w, now) {
			return w
		}
	}
	return q.newest()
}

func (q *waitQueue) oldest() *waiter { return q.waiters.Front().Value.(*waiter) }

func (q *waitQueue) newest() *waiter { return q.waiters.Back().Value.(*waiter) }

func (q *waitQueue) wake(w *waiter) {
	q.remove(w)
	close(w.woken)
}

func (q *waitQueue) remove(w *waiter) {
	if q.unskipped == w.queued {
		q.unskipped = w.queued.Next()
	}
	q.waiters.Remove(w.queued)
	w.queued = nil
}

// gate is a cancellable mutex whose waiters are ordered by a waitQueue.
type gate struct {
	mu        sync.Mutex
	heldSince time.Time // zero while the gate is free
	queue     waitQueue
}

// enter waits for the gate. If it returns nil, the caller must call leave.
func (g *gate) enter(ctx context.Context, w *waiter) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if !g.heldSince.IsZero() {
		return g.queue.wait(ctx, &g.mu, w)
	}
	g.heldSince = time.Now()
	return nil
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	now := time.Now()
	g.queue.recordService(now.Sub(g.heldSince))

	g.heldSince = time.Time{}
	if g.queue.len() > 0 {
		g.heldSince = now
		g.queue.wake(g.queue.next(now))
	}
}
