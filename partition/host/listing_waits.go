package host

import (
	"errors"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/replica"
)

// A page must wait for each of its keys that has a pending write, or that had an intent (a transaction's lock) when the
// page began. However, a page discovers its keys incrementally. If it waited for the listing's whole range up front, a
// lock far beyond the page's end would delay it. If it started each wait on reaching the key, it would wait for many
// commits in sequence.
//
// Therefore, when a page must wait for a key, it also starts non-blocking waits for the contended keys that follow.
// Their results are usually ready when the page needs them, and each is equivalent to a Get made during the request.

// maxEnqueued limits the waits that a page starts at once, because starting them holds the core's lock.
const maxEnqueued = 512

// pageWaits tracks the transaction intents and pending writes that a page of a listing waits for.
type pageWaits struct {
	locked   map[partition.ID][][]byte // the keys that had an intent when the page began
	barriers map[string]*inflightOp    // intent wait for each key in locked; nil until the wait is started
	writes   map[string]*inflightOp    // waits for pending writes, by key
}

// findLocked records the keys in the listing's range that have an intent. The page will not wait for intents on other
// keys, so findLocked must run before the store is read.
func (r *pageReader) findLocked() {
	for _, p := range r.contended(0) { // checking intents needs no lease, so no clock reading
		if r.executor.isClear(r.routes, p) {
			continue
		}

		var keys [][]byte
		r.refused.add(p, r.core.query(func(core *replica.Node) (err error) {
			keys, err = r.executor.lockedKeys(core, r.routes, p, r.keys)
			return err
		}))
		if len(keys) == 0 {
			continue
		}

		if r.locked == nil {
			r.locked = make(map[partition.ID][][]byte)
			r.barriers = make(map[string]*inflightOp)
		}
		r.locked[p] = keys
		for _, key := range keys {
			r.barriers[string(key)] = nil
		}
	}
}

func (r *pageReader) wasLocked(key []byte) bool {
	_, found := r.barriers[string(key)]
	return found
}

// appendLocked appends the keys of a partition that lie in a range, and were locked when the page began.
func (r *pageReader) appendLocked(keys [][]byte, p partition.ID, within keyRange) [][]byte {
	for _, key := range r.locked[p] {
		if within.contains(key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// passBarrier waits for the intent that a key had when the page began, if any.
func (r *pageReader) passBarrier(key []byte) error {
	if !r.wasLocked(key) {
		return nil
	}
	if r.barriers[string(key)] == nil {
		if err := r.enqueueAtBarriers(key); err != nil {
			return err
		}
	}

	_, err := r.await(r.barriers[string(key)])
	return barrierError(err)
}

// enqueueAtBarriers starts non-blocking waits for the intents on up to maxEnqueued locked keys, beginning with the
// given key.
func (r *pageReader) enqueueAtBarriers(first []byte) error {
	var keys [][]byte
	for key, w := range r.barriers {
		if w == nil {
			keys = append(keys, []byte(key))
		}
	}
	keys = r.nextToEnqueue(keys, first)

	return r.core.query(func(core *replica.Node) error {
		for _, key := range keys {
			r.barriers[string(key)] = r.executor.enqueueAtBarrier(core, r.caller, r.routes, r.routes.PartitionOf(key), key)
		}
		return nil
	})
}

// readKey is like executor.readCommitted, but reuses the page's waits for pending writes. The caller must already have
// waited for the key's intent. A value above maxBytes may be left out.
func (r *pageReader) readKey(key []byte, maxBytes int) (partition.Result, error) {
	p := r.routes.PartitionOf(key)
	res, err := r.tryReadKey(p, key, maxBytes)
	if !errors.Is(err, replica.ErrRetry) && !errors.Is(err, replica.ErrExpired) {
		return res, err
	}

	err = r.withoutWorker(func() (err error) {
		res, err = r.executor.readCommitted(r.caller, r.routes, p, key, maxBytes)
		return err
	})
	if err != nil {
		res.Close()
	}
	return res, err
}

// tryReadKey reads a key from the store, or from its pending write. It may return replica.ErrRetry or
// replica.ErrExpired.
func (r *pageReader) tryReadKey(p partition.ID, key []byte, maxBytes int) (partition.Result, error) {
	if r.writes[string(key)] == nil {
		res, err := r.executor.tryRead(r.routes, p, key, maxBytes)
		if !errors.Is(err, replica.ErrPending) {
			return res, err
		}
		r.enqueueForWrites(key)
	}

	w := r.writes[string(key)]
	if w == nil {
		return partition.Result{}, replica.ErrRetry
	}
	completion, err := r.await(w)
	if err != nil {
		return partition.Result{}, err
	}

	res := resultOf(completion.Record.Found, completion.Record.Record)
	err = r.ttlClock.setTTL(&res)
	return res, err
}

// enqueueForWrites starts non-blocking waits for the pending writes of up to maxEnqueued keys, beginning with the given
// key. It ignores errors, because reading the affected key reports them.
func (r *pageReader) enqueueForWrites(first []byte) {
	now := r.core.clock()
	partitions := r.contended(now)
	var keys [][]byte
	_ = r.core.query(func(core *replica.Node) error {
		for _, p := range partitions {
			for _, key := range core.Pending(p, r.keys.from, r.keys.to) {
				if r.writes[string(key)] == nil && r.hasPassedBarrierLocked(key) {
					keys = append(keys, key)
				}
			}
		}
		return nil
	})

	if r.writes == nil {
		r.writes = make(map[string]*inflightOp)
	}
	keys = r.nextToEnqueue(keys, first)
	_ = r.core.query(func(core *replica.Node) error {
		for _, key := range keys {
			p := r.routes.PartitionOf(key)
			w, err := r.core.inflight.admit(r.caller, p, len(key), false, noStep)
			if err == nil && core.AwaitRead(w.ticket, p, r.routes.Rows[p].Term, key, now) == nil {
				r.core.inflight.add(w, new(sync.WaitGroup))
				r.writes[string(key)] = w
			}
		}
		return nil
	})
}

// hasPassedBarrierLocked reports whether a key had no intent when the page began, or that intent has since been
// resolved. The caller holds the core's lock.
func (r *pageReader) hasPassedBarrierLocked(key []byte) bool {
	w, wasLocked := r.barriers[string(key)]
	return !wasLocked || (w != nil && w.finished && w.completion.Err == nil)
}

// nextToEnqueue sorts keys in listing order, rotates them to begin at the given key, and returns up to maxEnqueued of
// them. Earlier keys go to the end, because a page needs them only when it reads partition by partition.
func (r *pageReader) nextToEnqueue(keys [][]byte, first []byte) [][]byte {
	merge.Sort(r.listing, keys)
	i, _ := slices.BinarySearchFunc(keys, first, func(a, b []byte) int { return merge.Compare(r.listing, a, b) })
	return slices.Concat(keys[i:], keys[:i])[:min(len(keys), maxEnqueued)]
}

// await waits for w to finish. If it has to block, it releases the page's permit from listings.workers meanwhile.
func (r *pageReader) await(w *inflightOp) (replica.Completion, error) {
	isFinished := false
	_ = r.core.query(func(*replica.Node) error { // a core that has stopped finishes all operations
		isFinished = w.finished
		return nil
	})
	if isFinished {
		return w.wait()
	}

	err := r.withoutWorker(func() error {
		_, err := w.wait()
		return err
	})
	return w.completion, err
}

// withoutWorker releases the reader's permit from listings.workers while it calls wait, so that a blocked page does not
// delay other listings (P14 in docs/internals/guarantees.md).
func (r *pageReader) withoutWorker(wait func() error) error {
	if !r.hasWorker {
		return wait()
	}

	r.releaseWorker()
	waitErr := wait()
	if err := r.acquireWorker(); waitErr == nil {
		return err
	}
	return waitErr
}

// dropWaits cancels the page's remaining waits, so that they no longer count against the in-flight limits.
func (r *pageReader) dropWaits() {
	if len(r.barriers)+len(r.writes) == 0 {
		return
	}

	_ = r.core.query(func(*replica.Node) error { // fails only if the core has stopped, which has already ended the waits
		for _, waits := range []map[string]*inflightOp{r.barriers, r.writes} {
			for _, w := range waits {
				if w != nil {
					r.core.inflight.complete(replica.Completion{Ticket: w.ticket})
				}
			}
		}
		return nil
	})
}
