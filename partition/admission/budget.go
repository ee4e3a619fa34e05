package admission

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/latency"
)

const (
	// Timeout is how long Admit queues. Clients do not notice a short burst, and learn soon if a node is overloaded.
	Timeout = 2 * time.Second
	// starvedAfter is how long the first in the queue waits before waiters are shed.
	starvedAfter = 500 * time.Millisecond
	// sampleInterval is how often a Budget with a queue looks at its holders.
	sampleInterval = 100 * time.Millisecond
	// slowSamples is in how many samples in a row a request must wait for its client, without progress, to count as
	// a waiter.
	slowSamples = 10
	// minProgress is how many bytes a client must move for that count to begin anew. At this rate a value of 16 MiB
	// takes about a minute, so a trickle cannot keep others out for long.
	minProgress = 256 << 10
)

// ErrBusy refuses a request that has queued for Timeout.
var ErrBusy = fmt.Errorf("%w: this node is busy with other requests", partition.ErrUnavailable)

// Budget is a weighted semaphore that sheds waiters. Its queue is first in, first out. It is safe for concurrent use.
type Budget struct {
	capacity int

	mu             sync.Mutex // acquired before Client.mu
	used           int        // the sum of all holds; at most capacity
	oldest, newest *Hold      // a list, in the order of admission
	queue          []*queued  // oldest first; the first does not fit
	isSampling     bool       // a timer will call sample
}

// queued is a request that waits to be admitted.
type queued struct {
	hold     *Hold
	since    time.Time
	admitted chan struct{}
}

// Hold is a request's share of a Budget.
type Hold struct {
	budget       *Budget
	units        int
	conn         Conn // nil if the request has none; it is then never shed
	older, newer *Hold
	slowFor      int   // samples in a row in which it has waited for its client without progress
	movedBefore  int64 // Conn.BytesMoved at the first of them
}

// NewBudget returns a Budget of so many units.
func NewBudget(capacity int) *Budget { return &Budget{capacity: capacity} }

// Admit takes units for the request of ctx, or returns ErrBusy after Timeout.
func (b *Budget) Admit(ctx context.Context, units int) (*Hold, error) {
	if h := b.TryAcquire(ctx, units); h != nil {
		return h, nil
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	h, err := b.Acquire(ctx, units)
	if err != nil {
		return nil, ErrBusy
	}
	return h, nil
}

// TryAcquire is Admit without queueing. It returns nil if the units are not free.
func (b *Budget) TryAcquire(ctx context.Context, units int) *Hold {
	h := b.newHold(ctx, units)
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.queue) > 0 || !b.fitsLocked(h) {
		return nil
	}
	b.addLocked(h)
	return h
}

// Acquire is Admit without a timeout. It fails with the error of ctx.
func (b *Budget) Acquire(ctx context.Context, units int) (*Hold, error) {
	if units > b.capacity { // it would block the queue for nothing
		<-ctx.Done()
		return nil, ctx.Err()
	}

	q := &queued{hold: b.newHold(ctx, units), since: time.Now(), admitted: make(chan struct{})}
	defer latency.Record(ctx, latency.Cause{What: "its turn at a busy node"}, q.since)
	b.mu.Lock()
	b.queue = append(b.queue, q)
	b.advanceLocked()
	b.scheduleSampleLocked()
	b.mu.Unlock()

	select {
	case <-q.admitted:
		return q.hold, nil
	case <-ctx.Done():
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	place := slices.Index(b.queue, q)
	if place < 0 { // it was admitted meanwhile
		return q.hold, nil
	}

	b.queue = slices.Delete(b.queue, place, place+1)
	b.advanceLocked()
	return nil, ctx.Err()
}

// Release gives the units back. It must be called once. A nil Hold has none.
func (h *Hold) Release() {
	if h == nil {
		return
	}
	b := h.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	b.removeLocked(h)
	b.advanceLocked()
}

func (b *Budget) newHold(ctx context.Context, units int) *Hold {
	conn := connOf(ctx)
	if conn != nil {
		conn.Admission().use(b)
	}
	return &Hold{budget: b, units: units, conn: conn}
}

func (b *Budget) fitsLocked(h *Hold) bool { return b.used+h.units <= b.capacity }

// advanceLocked admits the first of the queue for as long as it fits.
func (b *Budget) advanceLocked() {
	for len(b.queue) > 0 && b.fitsLocked(b.queue[0].hold) {
		b.addLocked(b.queue[0].hold)
		close(b.queue[0].admitted)
		b.queue[0] = nil
		b.queue = b.queue[1:]
	}
}

func (b *Budget) addLocked(h *Hold) {
	b.used += h.units
	h.older = b.newest
	if b.newest == nil {
		b.oldest = h
	} else {
		b.newest.newer = h
	}
	b.newest = h
}

func (b *Budget) removeLocked(h *Hold) {
	b.used -= h.units
	if h.older == nil {
		b.oldest = h.newer
	} else {
		h.older.newer = h.newer
	}
	if h.newer == nil {
		b.newest = h.older
	} else {
		h.newer.older = h.older
	}
	h.older, h.newer = nil, nil
}
