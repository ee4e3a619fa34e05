package host

import (
	"context"
	"iter"
	"sync"
)

// queue is an unbounded FIFO queue. The core's own limits bound its content. push never blocks, so it may be called
// under lockedCore.mu.
type queue[T any] struct {
	mu       sync.Mutex
	items    []T
	nonEmpty chan struct{} // capacity 1; signalled when items are available
}

func newQueue[T any]() *queue[T] { return &queue[T]{nonEmpty: make(chan struct{}, 1)} }

func (q *queue[T]) push(item T) {
	q.mu.Lock()
	q.items = append(q.items, item)
	q.mu.Unlock()
	wake(q.nonEmpty)
}

// all yields the items, and waits for more, until ctx is done.
func (q *queue[T]) all(ctx context.Context) iter.Seq[T] {
	return func(yield func(T) bool) {
		for ctx.Err() == nil {
			item, ok := q.take()
			if !ok {
				select {
				case <-q.nonEmpty:
				case <-ctx.Done():
				}
			} else if !yield(item) {
				return
			}
		}
	}
}

func (q *queue[T]) take() (item T, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.items) == 0 {
		return item, false
	}

	item = q.items[0]
	clear(q.items[:1]) // so that the item can be freed
	q.items = q.items[1:]
	if len(q.items) > 0 {
		wake(q.nonEmpty) // for another consumer
	}
	return item, true
}

func (q *queue[T]) len() int {
	q.mu.Lock()
	defer q.mu.Unlock()
	return len(q.items)
}
