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
	// initialTurns is the limit of a group that has been idle. It is low, because a backlog arrives all at once after a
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
// Each group of overlapping transactions has its own limit and queue, so that a backlog on a hot or stuck key does not
// delay transactions that overlap only on other keys.
//
// The zero value is ready to use, and is safe for concurrent use.
type Turns struct {
	mu   sync.Mutex
	keys map[uint64]keyUse // by the key's hash
}

type keyUse struct {
	users int        // running and queued transactions with the key
	group *turnGroup // the group of the newest of them
}

// turnGroup is a set of transactions that are connected by shared keys. A transaction that overlaps with several groups
// joins the largest, so groups that compete for the same keys soon become one.
type turnGroup struct {
	members int
	limit   int
	taken   int
	queue   []*turn // oldest first; empty if taken < limit

	// isTimingOut is set from when a queued transaction gives up until the queue is empty. The newest then go first,
	// because each would otherwise start just before its deadline, when its client has already sent duplicates.
	isTimingOut bool
	grants      int
}

// turn is one transaction's entry in a Turns.
type turn struct {
	hashes  []uint64
	group   *turnGroup
	granted chan struct{} // nil if the transaction needs no turn
	expiry  *time.Timer   // non-nil while the turn counts in group.taken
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
	if ts.keys == nil {
		ts.keys = make(map[uint64]keyUse)
	}

	g := ts.groupForLocked(t.hashes)
	g.members++
	t.group = g
	for _, hash := range t.hashes {
		ts.keys[hash] = keyUse{users: ts.keys[hash].users + 1, group: g}
	}
	if g.members == 1 {
		return true
	}

	if g.taken == 0 {
		g.limit = initialTurns
	}
	t.granted = make(chan struct{})
	g.queue = append(g.queue, t)
	ts.grantLocked(g)
	return t.expiry != nil
}

// groupForLocked returns the largest group that uses any of the keys, or a new group.
func (ts *Turns) groupForLocked(hashes []uint64) *turnGroup {
	largest := new(turnGroup)
	for _, hash := range hashes {
		if use, ok := ts.keys[hash]; ok && use.group.members > largest.members {
			largest = use.group
		}
	}
	return largest
}

// leave removes t, whether it is queued or running.
func (ts *Turns) leave(t *turn, wasWasteful bool) {
	ts.mu.Lock()
	defer ts.mu.Unlock()
	for _, hash := range t.hashes {
		use := ts.keys[hash]
		use.users--
		if use.users == 0 {
			delete(ts.keys, hash)
		} else {
			ts.keys[hash] = use
		}
	}

	g := t.group
	g.members--
	if place := slices.Index(g.queue, t); place >= 0 {
		g.isTimingOut = true
		g.dequeueLocked(place)
	}

	switch {
	case wasWasteful:
		g.limit = max(g.limit/2, 1)
	case t.expiry != nil && len(g.queue) > 0:
		g.limit++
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
	t.group.taken--
	ts.grantLocked(t.group)
}

func (g *turnGroup) dequeueLocked(place int) *turn {
	t := g.queue[place]
	g.queue = slices.Delete(g.queue, place, place+1)
	if len(g.queue) == 0 {
		g.isTimingOut = false
	}
	return t
}

func (ts *Turns) grantLocked(g *turnGroup) {
	for len(g.queue) > 0 && g.taken < g.limit {
		g.grants++
		place := 0
		if g.isTimingOut && g.grants%oldestEvery != 0 {
			place = len(g.queue) - 1
		}

		t := g.dequeueLocked(place)
		g.taken++
		t.expiry = time.AfterFunc(maxTurn, func() {
			ts.mu.Lock()
			defer ts.mu.Unlock()
			ts.revokeLocked(t)
		})
		close(t.granted)
	}
}
