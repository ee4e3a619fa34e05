package admission

import (
	"context"
	"errors"
	"slices"
	"time"

	"pipelinedht/partition/latency"
)

// Turns
//
// A transaction that finds a key locked releases some of its own locks, and writes them again later. The more
// transactions overlap, the more each one costs, so without a limit a backlog may never drain.
//
// Large transactions with overlapping keys therefore form a group, and take turns. The best number of turns depends on
// the keys, so it adapts like a congestion window: a wasteful transaction halves the group's limit, and any other raises
// it by one if transactions are queued.
//
// A single transaction can connect two workloads into one group, and groups never split. So a transaction needs no turn
// while its own keys have no backlog (turn.isUnopposed), however long its group's queue is.

const (
	// minLocksForTurn is the number of locks from which a transaction waits for its turn. An attempt with n locks
	// releases at most about n²/2 because of conflicts, so a smaller one cannot cost much more than it normally does.
	minLocksForTurn = 4
	// initialTurns is the limit of a group that has been idle. It is low, because a backlog arrives all at once after a
	// stall, long before its first transaction reports any waste.
	initialTurns = 4
	// maxTurn is the time after which a transaction loses its turn, and continues without one. It may be waiting for
	// an unresponsive primary that the queued transactions do not need.
	maxTurn = time.Second
)

// turnGroup is a set of transactions that are connected by shared keys. A transaction that overlaps with several groups
// joins the largest, so groups that compete for the same keys soon become one.
type turnGroup struct {
	members int // running and queued
	queued  int // 0 if taken < limit
	limit   int
	taken   int

	// runTime is the moving average of how long a member runs.
	runTime time.Duration
	// patience is how long the last member that gave up had waited. It stands in for the clients' timeouts, which a node
	// does not know. It is 0 if none has given up since the queue was empty.
	patience time.Duration
}

// turn is the state of a transaction that is queued or running.
type turn struct {
	keys    []*keyUse // all except the anchor
	group   *turnGroup
	since   time.Time     // when the transaction was queued, and later when it started
	started chan struct{} // closed when isRunning is set
	expiry  *time.Timer   // non-nil while the transaction counts in group.taken

	isRunning bool
	wasShed   bool
}

// NeedsTurn reports whether the transaction is large enough that it must call AwaitTurn.
func (t *Contender) NeedsTurn() bool { return len(t.keys)-1 >= minLocksForTurn }

// AwaitTurn blocks until the transaction may lock all its keys except the one at index anchor, or returns the cause of
// ctx. The transaction must not hold any lock yet. While it is queued it counts as Waiting, so the error may also be
// ErrShed.
func (t *Contender) AwaitTurn(ctx context.Context, anchor int) error {
	t.turn = &turn{keys: slices.Concat(t.keys[:anchor], t.keys[anchor+1:]), started: make(chan struct{})}
	if hasStarted := t.contention.enqueue(t.turn); hasStarted {
		return nil
	}

	defer latency.Record(ctx, latency.Cause{What: "other transactions on the same keys"}, time.Now())
	ctx, endWait := Waiting(ctx)
	defer endWait()
	select {
	case <-t.turn.started:
		return nil
	case <-ctx.Done():
		t.turn.wasShed = errors.Is(context.Cause(ctx), ErrShed)
		return context.Cause(ctx)
	}
}

// enqueue adds t to its group and to the queue, and starts it if possible.
func (c *Contention) enqueue(t *turn) (hasStarted bool) {
	c.mu.Lock()
	defer c.mu.Unlock()

	g := new(turnGroup)
	for _, key := range t.keys {
		if key.group != nil && key.group.members > g.members {
			g = key.group
		}
	}
	for _, key := range t.keys {
		key.queued = append(key.queued, t)
		key.group = g
	}

	if g.taken == 0 {
		g.limit = initialTurns
	}
	g.members++
	g.queued++
	t.group = g
	t.since = time.Now()
	if !c.tryStartLocked(t) {
		c.queue = append(c.queue, t)
	}
	return t.isRunning
}

// endTurnLocked removes t, whether it is queued or running, and starts the transactions that were waiting for that.
func (c *Contention) endTurnLocked(t *turn, wasWasteful bool) {
	g := t.group
	g.members--
	if !t.isRunning {
		if !t.wasShed {
			g.patience = time.Since(t.since)
		}
		t.dequeue()
		c.queue = slices.DeleteFunc(c.queue, func(queued *turn) bool { return queued == t })
	}
	for _, key := range t.keys {
		if t.isRunning {
			key.running--
		}
		if key.running == 0 && len(key.queued) == 0 {
			key.group = nil
		}
	}

	if t.isRunning {
		t.finish(wasWasteful)
	}
	c.startQueuedLocked()
}

// finish adapts the group to the outcome of a transaction that has run, and frees its turn.
func (t *turn) finish(wasWasteful bool) {
	g := t.group
	g.runTime += (time.Since(t.since) - g.runTime) / 4
	switch {
	case wasWasteful:
		g.limit = max(g.limit/2, 1)
	case t.expiry != nil && g.queued > 0:
		g.limit++
	}
	t.giveBack()
}

// startQueuedLocked starts all queued transactions that may run. It follows the clients' queue rule
// (docs/internals/overload.md): oldest first, except for those that would time out while they run. Each of these would
// otherwise start just before its deadline, so that a backlog would never produce a response in time. They go last,
// newest first.
func (c *Contention) startQueuedLocked() {
	now := time.Now()
	for _, t := range c.queue {
		if !t.isAboutToTimeOut(now) {
			c.tryStartLocked(t)
		}
	}
	for _, t := range slices.Backward(c.queue) {
		if t.isAboutToTimeOut(now) {
			c.tryStartLocked(t)
		}
	}
	c.queue = slices.DeleteFunc(c.queue, func(t *turn) bool { return t.isRunning })
}

// isAboutToTimeOut reports whether t is queued, and its client will probably give up before t could finish. A
// transaction that has waited twice as long as the last one to give up evidently has a longer timeout.
func (t *turn) isAboutToTimeOut(now time.Time) bool {
	g := t.group
	margin := g.runTime + min(g.runTime, g.patience/4)
	waited := now.Sub(t.since)
	return !t.isRunning && waited > g.patience-margin && waited < 2*g.patience
}

// tryStartLocked starts a queued transaction if it needs no turn, or a turn is free.
func (c *Contention) tryStartLocked(t *turn) (hasStarted bool) {
	g := t.group
	if !t.isUnopposed() {
		if g.taken >= g.limit {
			return false
		}
		g.taken++
		t.expiry = time.AfterFunc(maxTurn, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			t.giveBack()
			c.startQueuedLocked()
		})
	}

	for _, key := range t.keys {
		key.running++
	}
	t.dequeue()
	t.isRunning = true
	t.since = time.Now()
	close(t.started)
	return true
}

// isUnopposed reports whether a queued transaction shares its keys with no running transaction, and with at most one that
// is queued ahead of it. That one may be waiting for a backlog on other keys. Overtaking more would let a large part of
// a backlog run at once, and conflict with the transactions of other coordinators.
func (t *turn) isUnopposed() bool {
	var ahead *turn
	for _, key := range t.keys {
		if key.running > 0 {
			return false
		}
		for _, other := range key.queued {
			if other == t {
				break
			}
			if ahead != nil && other != ahead {
				return false
			}
			ahead = other
		}
	}
	return true
}

// giveBack frees the turn that t has taken, if any.
func (t *turn) giveBack() {
	if t.expiry != nil {
		t.expiry.Stop()
		t.expiry = nil
		t.group.taken--
	}
}

// dequeue removes t from the queues of its keys and its group.
func (t *turn) dequeue() {
	for _, key := range t.keys {
		key.queued = slices.DeleteFunc(key.queued, func(queued *turn) bool { return queued == t })
	}
	t.group.queued--
	if t.group.queued == 0 {
		t.group.patience = 0
	}
}
