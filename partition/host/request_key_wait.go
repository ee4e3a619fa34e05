package host

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// A client waits for a key by a long poll:
//
//	client -> node A    GET with "Prefer: wait=60"
//	          node A -> primary    rpc.Await, which returns once the key has the state; no traffic meanwhile
//	          node A -> primary    an ordinary read, whose result the client gets
//
// So the primary's response is only a hint when to read. It may be wrong or get lost with the primary, and no
// guarantee depends on it. If the connection breaks or the primary changes, A sends the request again.
//
// Waiters that want to write are woken one at a time, to avoid a thundering herd. Example: B and C wait for A's lock.
// The lock is deleted, and B is woken. B's write of the lock commits a moment later. So C is not woken until B's lock
// is deleted, too.

// turnTimeout is how long a woken writer has to write before the next writer is woken, in case the first writer's
// client is gone.
const turnTimeout = time.Second

// expiryGrace is how long a waiter lets the expirer delete an expired value before deleting the value itself. It is
// also the waiter's retry interval.
const expiryGrace = 150 * time.Millisecond

// keyWaits lets clients wait for keys of which this node is the primary.
type keyWaits struct {
	executor     *executor
	core         *lockedCore
	lastPosition uint64 // the last queue position assigned (partition.Wait.Place); lockedCore.mu guards it
}

// await blocks until the key is in the state that w describes. It fails with the error of the client's context,
// partition.ErrNotPrimary or partition.ErrUnavailable.
func (kw *keyWaits) await(caller rpc.Caller, routes *router.Routes, w *partition.Wait) error {
	p := routes.PartitionOf(w.Key)
	waiter := &keyWaiter{wait: w, woken: make(chan error, 1)}
	pw, known, err := kw.join(routes, p, waiter)
	if err != nil {
		return err
	}
	defer kw.leave(pw, waiter)

	if !known {
		caller.Start = time.Now() // restart the timeout, because the client may already have waited for hours
		res, err := kw.executor.readCommitted(caller, routes, p, w.Key, 0)
		stamp, expires := res.Record.Timestamp, res.Record.Expires
		res.Close()
		if err != nil {
			return err
		}
		kw.recordRead(pw, waiter, stamp, expires)
	}

	for {
		select {
		case err := <-waiter.woken:
			return err
		case <-caller.Context.Done():
			return caller.Context.Err()
		case <-waiter.key.overdue.C:
			_ = kw.executor.expirer.remove(caller.Context, w.Key) // after a failure the timer fires again
			kw.core.withWatchers(func() { pw.setExpiry(waiter.key, waiter.key.expires) })
		}
	}
}

// partitionWaiters holds the waiters for all keys of one partition. It is registered as a watcher when the first waiter
// arrives, and stays registered for the rest of the term, which costs one map lookup per write. lockedCore.mu guards
// it.
type partitionWaiters struct {
	core *lockedCore
	keys map[string]*awaitedKey
}

type awaitedKey struct {
	known   bool                // stamp has been set by a read or a commit
	stamp   partition.Timestamp // version of the key's value; 0 if there is no value
	waiters []*keyWaiter        // by queue position
	turn    *time.Timer         // runs while a woken writer has not written yet; otherwise nil

	expires partition.Time // expiry of the key's value; 0 means none
	// overdue fires if the value still exists expiryGrace after its expiry, for example because the expirer is behind.
	// The waiter that receives from the timer deletes the value.
	overdue *time.Timer
}

type keyWaiter struct {
	wait  *partition.Wait
	key   *awaitedKey
	woken chan error // capacity 1, so the sender never blocks
}

// join adds w to the queue for its key. If known is false, the caller must read the key and call recordRead.
func (kw *keyWaits) join(routes *router.Routes, p partition.ID, w *keyWaiter) (pw *partitionWaiters, known bool, err error) {
	kw.core.withWatchers(func() { pw, known, err = kw.joinLocked(routes, p, w) })
	return pw, known, err
}

func (kw *keyWaits) joinLocked(routes *router.Routes, p partition.ID, w *keyWaiter) (pw *partitionWaiters, known bool, err error) {
	core := kw.core
	pw = core.watched.keyWaiters(p)
	if pw == nil {
		pw = &partitionWaiters{core: core, keys: make(map[string]*awaitedKey)}
		if err := core.watchLocked(p, routes.Rows[p].Term, pw); err != nil {
			return nil, false, err
		}
	}

	k := pw.keys[string(w.wait.Key)]
	if k == nil {
		k = &awaitedKey{overdue: time.NewTimer(expiryGrace)}
		k.overdue.Stop()
		pw.keys[string(w.wait.Key)] = k
	}
	w.key = k

	if w.wait.Place == 0 {
		kw.lastPosition++
		w.wait.Place = kw.lastPosition
	}
	i, _ := slices.BinarySearchFunc(k.waiters, w.wait.Place, func(other *keyWaiter, position uint64) int {
		return cmp.Compare(other.wait.Place, position)
	})
	k.waiters = slices.Insert(k.waiters, i, w)

	if k.known {
		pw.wake(k)
	}
	return pw, k.known, nil
}

// leave removes w from the queue, if it is still there, as when its client has disconnected.
func (kw *keyWaits) leave(pw *partitionWaiters, w *keyWaiter) {
	pw.core.withWatchers(func() {
		k := pw.keys[string(w.wait.Key)]
		if k != nil {
			i := slices.Index(k.waiters, w)
			if i >= 0 {
				k.waiters = slices.Delete(k.waiters, i, i+1)
			}
			pw.deleteIfUnused(string(w.wait.Key))
		}
	})
}

// recordRead records the version that w read after joining the queue. It ignores the read if a write has committed
// since. In that case either the key's version is already known, or w was woken and the queue belongs to later waiters.
func (kw *keyWaits) recordRead(pw *partitionWaiters, w *keyWaiter, stamp partition.Timestamp, expires partition.Time) {
	pw.core.withWatchers(func() {
		k := pw.keys[string(w.wait.Key)]
		if k != nil && !k.known && slices.Contains(k.waiters, w) {
			k.known = true
			k.stamp = stamp
			pw.setExpiry(k, expires)
			pw.wake(k)
		}
	})
}

// keyWaiters returns the waiters for keys of a partition, or nil.
func (ws watched) keyWaiters(p partition.ID) *partitionWaiters {
	t := ws[p]
	if t != nil {
		for _, w := range t.watchers {
			if pw, ok := w.(*partitionWaiters); ok {
				return pw
			}
		}
	}
	return nil
}

// committed implements watcher.
func (pw *partitionWaiters) committed(c replica.CommittedEntry) {
	e := c.Entry
	k := pw.keys[string(e.Key)]
	if k == nil {
		return
	}

	pw.setExpiry(k, e.Expires)
	stamp := e.Timestamp
	if e.Kind != partition.EntryPut {
		stamp = 0
	}
	if k.known && k.stamp == stamp {
		return // only its TTL has changed, or a tombstone was swept
	}

	k.known = true
	k.stamp = stamp
	k.endTurn()
	if !failpoint.On(failpoint.WakeNobody) {
		pw.wake(k)
	}
	pw.deleteIfUnused(string(e.Key))
}

func (pw *partitionWaiters) setExpiry(k *awaitedKey, expires partition.Time) {
	k.expires = expires
	if expires == 0 {
		k.overdue.Stop()
		return
	}

	now := cmp.Or(pw.core.node.Time(pw.core.clock()), expires) // if the TTL clock is unknown, check again after expiryGrace
	k.overdue.Reset(max(now.Until(expires), 0) + expiryGrace)
}

// termEnded implements watcher. All waiters then retry at the next primary.
func (pw *partitionWaiters) termEnded() {
	for _, k := range pw.keys {
		k.endTurn()
		for _, w := range k.waiters {
			w.woken <- fmt.Errorf("%w: the primary's term ended while the request was waiting", partition.ErrNotPrimary)
		}
	}
	clear(pw.keys)
}

// wake wakes the waiters whose condition holds. It wakes all such readers but at most one writer, and no writer while a
// previously woken writer still has time to write.
func (pw *partitionWaiters) wake(k *awaitedKey) {
	k.waiters = slices.DeleteFunc(k.waiters, func(w *keyWaiter) bool {
		awaitsTurn := w.wait.Writes && k.turn != nil
		if !w.wait.Holds(k.stamp) || awaitsTurn {
			return false
		}
		if w.wait.Writes {
			pw.startTurn(k, string(w.wait.Key))
		}
		w.woken <- nil
		return true
	})
}

// startTurn holds back further writers until the key changes or turnTimeout passes.
func (pw *partitionWaiters) startTurn(k *awaitedKey, key string) {
	var turn *time.Timer
	turn = time.AfterFunc(turnTimeout, func() {
		pw.core.withWatchers(func() {
			if k.turn == turn {
				k.turn = nil
				pw.wake(k)
				pw.deleteIfUnused(key)
			}
		})
	})
	k.turn = turn
}

func (k *awaitedKey) endTurn() {
	if k.turn != nil {
		k.turn.Stop()
		k.turn = nil
	}
}

// deleteIfUnused removes a key that has no waiters. It keeps the key during a woken writer's turn, so that newly
// arriving writers also wait for the turn to end.
func (pw *partitionWaiters) deleteIfUnused(key string) {
	k := pw.keys[key]
	if k != nil && len(k.waiters) == 0 && k.turn == nil {
		delete(pw.keys, key)
	}
}
