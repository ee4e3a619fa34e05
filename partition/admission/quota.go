package admission

import "sync"

// Quota is a weighted semaphore without a queue. It limits requests that may hold their units for hours, such as
// watches, so that queueing would be pointless. It is safe for concurrent use.
type Quota struct {
	mu    sync.Mutex
	usage Usage
}

// Usage describes one limit.
type Usage struct {
	Size, Used int64
	Rejected   int64 // requests rejected or shed, or connections evicted, since the start
}

func NewQuota(size int64) *Quota { return &Quota{usage: Usage{Size: size}} }

// TryAcquire acquires units if they are free, and reports whether it did so.
func (q *Quota) TryAcquire(units int64) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if units > q.usage.Size-q.usage.Used {
		q.usage.Rejected++
		return false
	}
	q.usage.Used += units
	return true
}

func (q *Quota) Release(units int64) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.usage.Used -= units
}

func (q *Quota) Usage() Usage {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.usage
}
