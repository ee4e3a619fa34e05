package host

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// How a client waits for a key:
//
//	client -> node A    GET with "Prefer: wait=60"
//	          node A -> primary    one request, answered once the key has the state; no traffic meanwhile
//	          node A -> primary    an ordinary read, whose answer the client gets
//
// So the answer of the primary is only a hint, which says when to look. It may be wrong, or get lost with the
// primary, and no promise depends on it. If the connection breaks, or the map has another primary, A asks
// again.
//
// Waiters that want to write are woken one at a time. Example: B and C wait for A's lock. The lock is
// deleted, and B is woken. B's write of the lock is committed a moment later. So C is not woken before B's
// lock is deleted, too.

// turnTimeout is how long the next writer in the queue waits if the writer that was woken does not write. Its
// client may be gone.
const turnTimeout = time.Second

// keyWaits lets clients wait for keys of which this node is the primary.
type keyWaits struct {
	primary      *primary
	core         *lockedCore
	lastPosition uint64 // the last place in a queue that was given to a keyWaiter; lockedCore.mu guards it
}

// await waits on this node, the key's primary, until the key is in the state that w describes. Errors: the
// error of the client's context; partition.ErrNotPrimary and ErrUnavailable.
func (kw *keyWaits) await(caller rpc.Caller, routes *router.Routes, w *partition.Wait) error {
	p := routes.PartitionOf(w.Key)
	waiter := &keyWaiter{wait: w, woken: make(chan error, 1)}
	pw, known, err := kw.join(routes, p, waiter)
	if err != nil {
		return err
	}
	defer kw.leave(pw, waiter)
	if !known {
		caller.Start = time.Now() // the client may have waited elsewhere for hours
		res, err := kw.primary.read(caller, routes, w.Key, 0)
		stamp := res.Record.Stamp
		res.Close()
		if err != nil {
			return err
		}
		kw.recordRead(pw, waiter, stamp)
	}
	select {
	case err := <-waiter.woken:
		return err
	case <-caller.Client.Done():
		return caller.Client.Err()
	}
}

// partitionWaiters are all waiters for keys of one partition, at its primary. The first waiter starts the watch of
// the partition, which goes on until the term is over. It costs one look-up for each write. lockedCore.mu
// guards it.
type partitionWaiters struct {
	core *lockedCore
	keys map[string]*awaitedKey
}

// awaitedKey is a key with waiters.
type awaitedKey struct {
	known   bool            // stamp is the present one
	stamp   partition.Stamp // 0: no value
	waiters []*keyWaiter    // by their place in the queue
	turn    *time.Timer     // ends the turn of a woken writer that has not written yet; nil: none
}

// keyWaiter is one waiter.
type keyWaiter struct {
	wait  *partition.Wait
	woken chan error // has room for one result, so the sender never waits
}

// join puts w into the queue for its key. known: the key's state is known, so it need not be read.
func (kw *keyWaits) join(routes *router.Routes, p partition.ID, w *keyWaiter) (pw *partitionWaiters, known bool, err error) {
	core := kw.core
	core.mu.Lock()
	defer core.mu.Unlock()
	if pw = core.watched.keyWaiters(p); pw == nil {
		pw = &partitionWaiters{core: core, keys: make(map[string]*awaitedKey)}
		if err := core.watchLocked(p, routes.Table[p].Term, pw); err != nil {
			return nil, false, err
		}
	}
	k := pw.keys[string(w.wait.Key)]
	if k == nil {
		k = &awaitedKey{}
		pw.keys[string(w.wait.Key)] = k
	}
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

// leave takes w out of the queue again. await calls it at its end, also when the client has hung up.
func (kw *keyWaits) leave(pw *partitionWaiters, w *keyWaiter) {
	pw.core.mu.Lock()
	defer pw.core.mu.Unlock()
	if k := pw.keys[string(w.wait.Key)]; k != nil {
		if i := slices.Index(k.waiters, w); i >= 0 {
			k.waiters = slices.Delete(k.waiters, i, i+1)
		}
		pw.deleteIfUnused(string(w.wait.Key))
	}
}

// recordRead notes the state that w has read of its key after it joined the queue. A write that was committed
// since then is newer. It may have ended w's wait, and others may have joined the queue by now. For them the
// reading is too old.
func (kw *keyWaits) recordRead(pw *partitionWaiters, w *keyWaiter, stamp partition.Stamp) {
	pw.core.mu.Lock()
	defer pw.core.mu.Unlock()
	if k := pw.keys[string(w.wait.Key)]; k != nil && !k.known && slices.Contains(k.waiters, w) {
		k.known, k.stamp = true, stamp
		pw.wake(k)
	}
}

// partitionWaiters returns the waiters for keys of a partition; nil: there are none.
func (ws watched) keyWaiters(p partition.ID) *partitionWaiters {
	if t := ws[p]; t != nil {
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
	stamp := e.Stamp
	if e.Kind != partition.EntryPut {
		stamp = 0
	}
	if k.known && k.stamp == stamp {
		return // only its time to live has changed, or a tombstone was removed
	}
	k.known, k.stamp = true, stamp
	k.endTurn()
	if !replica.Failpoint(replica.WakeNobody) {
		pw.wake(k)
	}
	pw.deleteIfUnused(string(e.Key))
}

// termEnded implements watcher. All waiters then ask the next primary.
func (pw *partitionWaiters) termEnded() {
	for _, k := range pw.keys {
		k.endTurn()
		for _, w := range k.waiters {
			w.woken <- fmt.Errorf("%w any more", partition.ErrNotPrimary)
		}
	}
	clear(pw.keys)
}

// wake wakes the waiters for the state that the key has: all that want to read, and the first one that wants
// to write, unless another writer has its turn.
func (pw *partitionWaiters) wake(k *awaitedKey) {
	k.waiters = slices.DeleteFunc(k.waiters, func(w *keyWaiter) bool {
		if !w.wait.Holds(k.stamp) || w.wait.Writes && k.turn != nil {
			return false
		}
		if w.wait.Writes {
			pw.startTurn(k, string(w.wait.Key))
		}
		w.woken <- nil
		return true
	})
}

// startTurn starts the turn of a writer, which lasts for turnTimeout.
func (pw *partitionWaiters) startTurn(k *awaitedKey, key string) {
	var turn *time.Timer
	turn = time.AfterFunc(turnTimeout, func() {
		pw.core.mu.Lock()
		defer pw.core.mu.Unlock()
		if k.turn == turn {
			k.turn = nil
			pw.wake(k)
			pw.deleteIfUnused(key)
		}
	})
	k.turn = turn
}

func (k *awaitedKey) endTurn() {
	if k.turn != nil {
		k.turn.Stop()
		k.turn = nil
	}
}

// deleteIfUnused forgets a key without waiters. While a writer has its turn the key stays, for waiters that
// come later.
func (pw *partitionWaiters) deleteIfUnused(key string) {
	if k := pw.keys[key]; k != nil && len(k.waiters) == 0 && k.turn == nil {
		delete(pw.keys, key)
	}
}
