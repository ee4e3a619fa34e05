package admission

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/cespare/xxhash/v2"

	"pipelinedht/partition/latency"
)

const (
	// initialTurns is the limit of a Turns that has been idle. It is low, because a backlog arrives all at once after a
	// stall, long before its first transaction reports any waste.
	initialTurns = 4
	// maxTurn is the time after which a transaction loses its turn, and continues without one. It may be waiting for
	// an unresponsive primary that the queued transactions do not need.
	maxTurn = time.Second
	// oldestEvery is how often the oldest transaction gets the turn while the newest are preferred, so that one with a
	// long deadline does not starve.
	oldestEvery = 4
)

// Turns limits how many transactions with overlapping keys run at once.
//
// A transaction that finds a key locked releases some of its own locks, and writes them again later. The more
// transactions overlap, the more each one costs, so without a limit a backlog may never drain.
//
// A transaction needs a turn only if it shares a key with another that is running or queued here. The best number of
// turns depends on the keys, so it adapts like a congestion window: a wasteful transaction halves the limit, and any
// other raises it by one if transactions are queued.
//
// The zero value is ready to use, and is safe for concurrent use.
type Turns struct {
	mu    sync.Mutex
	users map[uint64]int // for each key's hash, the number of running and queued transactions with that key
	limit int
	taken int
	queue []*turn // oldest first; empty if taken < limit

	// isTimingOut is set from when a queued transaction gives up until the queue is empty. The newest then go first,
	// because each would otherwise start just before its deadline, when its client has already sent duplicates.
	isTimingOut bool
	grants      int
}

// turn is one transaction's entry in a Turns.
type turn struct {
	hashes  []uint64
	granted chan struct{} // nil if the transaction needs no turn
	expiry  *time.Timer   // non-nil while the turn counts in Turns.taken
}

// Await blocks until a transaction may lock keys, or returns the cause of ctx. The transaction must not hold any lock
// yet, and must call end exactly once. A queued transaction counts as Waiting, so the error may also be ErrShed.
func (ts *Turns) Await(ctx context.Context, keys [][]byte) (end func(wasWasteful bool), err error) {
	t := &turn{hashes: make([]uint64, len(keys))}
	for i, key := range keys {
		t.hashes[i] = xxhash.Sum64(key)
	}
	end = func(wasWasteful bool) { ts.leave(t, wasWasteful) }
	if mayRun := ts.enter(t); mayRun {
		return end, nil
	}

	defer latency.Record(ctx, latency.Cause{What: "other transactions on the same keys"}, time.Now())
	ctx, endWait := Waiting(ctx)
	defer endWait()
	select {
	case <-t.granted:
		return end, nil
	case <-ctx.Done():
		end(false)
		return nil, context.Cause(ctx)
	}
}

// enter registers the keys of t, and queues t unless it may run at once.
func (ts *Turns) enter(t *turn) (mayRun bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	if ts.users == nil {
		ts.users = make(map[uint64]int)
	}

	overlaps := false
	for _, hash := range t.hashes {
		overlaps = overlaps || ts.users[hash] > 0
		ts.users[hash]++
	}
	if !overlaps {
		return true
	}

	if ts.taken == 0 {
		ts.limit = initialTurns
	}
	t.granted = make(chan struct{})
	ts.queue = append(ts.queue, t)
	ts.grantLocked()
	return t.expiry != nil
}

// leave removes t, whether it is queued or running.
func (ts *Turns) leave(t *turn, wasWasteful bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, hash := range t.hashes {
		ts.users[hash]--
		if ts.users[hash] == 0 {
			delete(ts.users, hash)
		}
	}
	if place := slices.Index(ts.queue, t); place >= 0 {
		ts.isTimingOut = true
		ts.dequeueLocked(place)
	}

	switch {
	case wasWasteful:
		ts.limit = max(ts.limit/2, 1)
	case t.expiry != nil && len(ts.queue) > 0:
		ts.limit++
	}
	ts.revokeLocked(t)
}

// revokeLocked passes on the turn of t, if t has one.
func (ts *Turns) revokeLocked(t *turn) {
	if t.expiry == nil {
		return
	}
	t.expiry.Stop()
	t.expiry = nil
	ts.taken--
	ts.grantLocked()
}

func (ts *Turns) dequeueLocked(place int) *turn {
	t := ts.queue[place]
	ts.queue = slices.Delete(ts.queue, place, place+1)
	if len(ts.queue) == 0 {
		ts.isTimingOut = false
	}
	return t
}

func (ts *Turns) grantLocked() {
	for len(ts.queue) > 0 && ts.taken < ts.limit {
		ts.grants++
		place := 0
		if ts.isTimingOut && ts.grants%oldestEvery != 0 {
			place = len(ts.queue) - 1
		}

		t := ts.dequeueLocked(place)
		ts.taken++
		t.expiry = time.AfterFunc(maxTurn, func() {
			ts.mu.Lock()
			defer ts.mu.Unlock()
			ts.revokeLocked(t)
		})
		close(t.granted)
	}
}
