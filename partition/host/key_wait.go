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

// turnTime is how long the next writer in the queue waits if the writer that was woken does not write. Its
// client may be gone.
const turnTime = time.Second

// awaits lets clients wait for keys of which this node is the primary.
type awaits struct {
	primary   *primary
	lastPlace uint64 // the last place in a queue that was given to a keyWaiter; lockedCore.mu guards it
}

// await waits on this node, the key's primary, until the key is in the state that w describes. Errors: the
// error of the client's context; partition.ErrNotPrimary and ErrUnavailable.
func (as *awaits) await(by rpc.Caller, at *router.Routes, w *partition.Wait) error {
	p := at.PartitionOf(w.Key)
	waiter := &keyWaiter{wait: w, told: make(chan error, 1)}
	line, known, err := as.join(at, p, waiter)
	if err != nil {
		return err
	}
	defer as.leave(line, waiter)
	if !known {
		by.Start = time.Now() // the client may have waited elsewhere for hours
		res, err := as.primary.read(by, at, w.Key, 0)
		stamp := res.Record.Stamp
		res.Close()
		if err != nil {
			return err
		}
		as.found(line, waiter, stamp)
	}
	select {
	case err := <-waiter.told:
		return err
	case <-by.Client.Done():
		return by.Client.Err()
	}
}

// keyWaiters are all waiters for keys of one partition, at its primary. The first waiter starts the watch of
// the partition, which goes on until the term is over. It costs one look-up for each write. lockedCore.mu
// guards it.
type keyWaiters struct {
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
	wait *partition.Wait
	told chan error // has room for one result, so the sender never waits
}

// join puts w into the queue for its key. known: the key's state is known, so it need not be read.
func (as *awaits) join(at *router.Routes, p partition.ID, w *keyWaiter) (line *keyWaiters, known bool, err error) {
	core := as.primary.core
	core.mu.Lock()
	defer core.mu.Unlock()
	if line = core.watched.keyWaiters(p); line == nil {
		line = &keyWaiters{core: core, keys: make(map[string]*awaitedKey)}
		if err := core.watchLocked(p, at.Table[p].Term, line); err != nil {
			return nil, false, err
		}
	}
	k := line.keys[string(w.wait.Key)]
	if k == nil {
		k = &awaitedKey{}
		line.keys[string(w.wait.Key)] = k
	}
	if w.wait.Place == 0 {
		as.lastPlace++
		w.wait.Place = as.lastPlace
	}
	turn, _ := slices.BinarySearchFunc(k.waiters, w.wait.Place, func(other *keyWaiter, place uint64) int {
		return cmp.Compare(other.wait.Place, place)
	})
	k.waiters = slices.Insert(k.waiters, turn, w)
	if k.known {
		line.tell(k)
	}
	return line, k.known, nil
}

// leave takes w out of the queue again. await calls it at its end, also when the client has hung up.
func (as *awaits) leave(line *keyWaiters, w *keyWaiter) {
	line.core.mu.Lock()
	defer line.core.mu.Unlock()
	if k := line.keys[string(w.wait.Key)]; k != nil {
		if at := slices.Index(k.waiters, w); at >= 0 {
			k.waiters = slices.Delete(k.waiters, at, at+1)
		}
		line.forgetUnawaited(string(w.wait.Key))
	}
}

// found notes the state that w has read of its key after it joined the queue. A write that was committed
// since then is newer. It may have ended w's wait, and others may have joined the queue by now. For them the
// reading is too old.
func (as *awaits) found(line *keyWaiters, w *keyWaiter, stamp partition.Stamp) {
	line.core.mu.Lock()
	defer line.core.mu.Unlock()
	if k := line.keys[string(w.wait.Key)]; k != nil && !k.known && slices.Contains(k.waiters, w) {
		k.known, k.stamp = true, stamp
		line.tell(k)
	}
}

// keyWaiters returns the waiters for keys of a partition; nil: there are none.
func (ws watched) keyWaiters(p partition.ID) *keyWaiters {
	if t := ws[p]; t != nil {
		for _, w := range t.watchers {
			if line, ok := w.(*keyWaiters); ok {
				return line
			}
		}
	}
	return nil
}

// committed implements watcher.
func (line *keyWaiters) committed(c replica.CommittedEntry) {
	e := c.Entry
	k := line.keys[string(e.Key)]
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
		line.tell(k)
	}
	line.forgetUnawaited(string(e.Key))
}

// ended implements watcher. All waiters then ask the next primary.
func (line *keyWaiters) ended() {
	for _, k := range line.keys {
		k.endTurn()
		for _, w := range k.waiters {
			w.told <- fmt.Errorf("%w any more", partition.ErrNotPrimary)
		}
	}
	clear(line.keys)
}

// tell wakes the waiters for the state that the key has: all that want to read, and the first one that wants
// to write, unless another writer has its turn.
func (line *keyWaiters) tell(k *awaitedKey) {
	k.waiters = slices.DeleteFunc(k.waiters, func(w *keyWaiter) bool {
		if !w.wait.Holds(k.stamp) || w.wait.Writes && k.turn != nil {
			return false
		}
		if w.wait.Writes {
			line.beginTurn(k, string(w.wait.Key))
		}
		w.told <- nil
		return true
	})
}

// beginTurn starts the turn of a writer, which lasts for turnTime.
func (line *keyWaiters) beginTurn(k *awaitedKey, key string) {
	var turn *time.Timer
	turn = time.AfterFunc(turnTime, func() {
		line.core.mu.Lock()
		defer line.core.mu.Unlock()
		if k.turn == turn {
			k.turn = nil
			line.tell(k)
			line.forgetUnawaited(key)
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

// forgetUnawaited forgets a key without waiters. While a writer has its turn the key stays, for waiters that
// come later.
func (line *keyWaiters) forgetUnawaited(key string) {
	if k := line.keys[key]; k != nil && len(k.waiters) == 0 && k.turn == nil {
		delete(line.keys, key)
	}
}
