package transport

import (
	"container/list"
	"runtime"
	"sync"
)

// handshakeQueue admits clients to their TLS handshakes one at a time, alternating between the newest and the oldest.
//
// A first-in, first-out queue would sustain an overload. It grows until the wait equals the clients' timeout. Each
// client then closes its connection just after the handshake, and its next request needs another handshake. The newest
// client still has time to use its connection, and to keep it for later requests. Every second turn goes to the oldest,
// so that a client with a long timeout does not starve.
type handshakeQueue struct {
	mu           sync.Mutex
	isTaken      bool      // a client is between enter and leave
	waiting      list.List // of chan struct{}, the oldest first
	isNewestNext bool
}

// enter waits for the caller's turn, which lasts until leave. It reports whether another client had the turn.
func (q *handshakeQueue) enter() (hasWaited bool) {
	q.mu.Lock()
	if !q.isTaken {
		q.isTaken = true
		q.mu.Unlock()
		// Let other clients join the queue. On a single core they would otherwise wait in Go's run queue, in order.
		runtime.Gosched()
		return false
	}

	turn := make(chan struct{})
	q.waiting.PushBack(turn)
	q.mu.Unlock()
	<-turn
	return true
}

// leave passes the turn on. An unused turn goes to the same end of the queue again, so that dead connections are
// discarded as fast as they accumulate.
func (q *handshakeQueue) leave(wasUsed bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if wasUsed {
		q.isNewestNext = !q.isNewestNext
	}

	next := q.waiting.Front()
	if q.isNewestNext {
		next = q.waiting.Back()
	}
	if next == nil {
		q.isTaken = false
		return
	}
	close(q.waiting.Remove(next).(chan struct{}))
}
