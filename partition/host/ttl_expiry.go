package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/partition"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
)

const (
	// expireEvery is the longest pause between two searches for expired values.
	expireEvery = 500 * time.Millisecond
	// expirePause is the shortest, so that values which end at about the same time are removed together.
	expirePause    = 20 * time.Millisecond
	expireKeys     = 1024 // keys that are removed from a partition at a time
	expireParallel = 64   // deletes that are under way at once
	// expireTime is how long one search may remove keys. The next one begins with other partitions, so
	// partitions that cannot be written do not delay the rest.
	expireTime = time.Second

	// expireHorizon is how far a search looks for the next expiry. Without a limit, each search would walk the
	// entries of all deleted values that were to expire later, until a compaction drops them.
	expireHorizon = time.Minute

	forgetEvery = time.Minute
	// lateWrite is longer than a write can take from the core's decision to the store. So a value that ended
	// so long ago, and is not in the store, will never come.
	lateWrite = time.Minute
)

// expirer removes values whose time to live has ended.
//
// A value with a TTL is gone when a delete of it is committed, and not before. So no client can see it again
// afterwards, whichever copy becomes primary. A reader that finds an expired value starts the delete and
// waits for it. run finds most expired values, in the store's lists of ends. It knows when the next value
// ends, so a lock that is not renewed is free at once.
type expirer struct{ *copies }

// remove deletes a key whose value has expired, if that is possible now. The primary sends the delete to the
// copies like any other write. remove does not repeat failed attempts. Its callers do.
func (e *expirer) remove(ctx context.Context, key []byte) error {
	if err := e.router.WriteNow(ctx, partition.Op{Kind: partition.OpExpire, Key: key}); err != nil {
		return fmt.Errorf("%w: the value has expired, and cannot be removed now: %v", partition.ErrUnavailable, err)
	}
	return nil
}

// removeAll is remove for many keys, at the same time.
func (e *expirer) removeAll(ctx context.Context, keys [][]byte) error {
	return forAll(ctx, expireParallel, keys, e.remove)
}

// firstEnd is a time for one partition. The expirer has already removed all values that end before it. It
// begins with 0, so the whole store is searched first.
type firstEnd struct{ at atomic.Uint64 }

// forever is above every end.
const forever = ^partition.Time(0)

func (f *firstEnd) load() partition.Time { return partition.Time(f.at.Load()) }

// lower is called when a value that ends at that time is in the store.
func (f *firstEnd) lower(at partition.Time) {
	for {
		first := f.at.Load()
		if first <= uint64(at) || f.at.CompareAndSwap(first, uint64(at)) {
			return
		}
	}
}

// take returns the time and sets it to forever. The caller then looks at all values that end from there on,
// and calls lower for those that are left.
func (f *firstEnd) take() partition.Time { return partition.Time(f.at.Swap(uint64(forever))) }

// run removes expired keys of which this node is the primary, each a moment after its end. It also saves the
// cluster's time.
func (e *expirer) run(ctx context.Context) {
	timer := time.NewTimer(expireEvery)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		pause := expireEvery
		if now, err := e.time.now(); err == nil {
			e.time.save(now)
			pause = e.removeEnded(ctx, e.router.Routes(), now)
		}
		timer.Reset(pause)
	}
}

// removeEnded removes the keys of which this node is the primary and whose time is over at now. It returns
// the pause after which there is more to do.
func (e *expirer) removeEnded(ctx context.Context, at *router.Routes, now partition.Time) time.Duration {
	if !at.Up {
		return expireEvery
	}
	ctx, cancel := context.WithTimeout(ctx, expireTime)
	defer cancel()
	var deletes errgroup.Group
	deletes.SetLimit(expireParallel)
	next, begin := forever, rand.IntN(len(at.Table))
	for i := range at.Table {
		p := partition.ID((begin + i) % len(at.Table))
		row, first := &at.Table[p], &e.states[p].firstEnd
		// If the row is short, each delete would wait in vain, and delay others.
		if row.Primary != e.cfg.Self || row.IsShort() {
			continue
		}
		if first.load() <= now && ctx.Err() == nil {
			e.removeFrom(ctx, p, now, &deletes)
		}
		next = min(next, first.load())
	}
	err := deletes.Wait()
	switch {
	case ctx.Err() != nil:
		return expirePause
	case err != nil:
		e.cfg.Logger.Debug("cannot remove all keys that have expired: trying again", "error", err)
		return expireEvery
	}
	if now, err = e.time.now(); err != nil || next > now.After(expireEvery) {
		return expireEvery
	}
	return max(now.Until(next), expirePause)
}

// removeFrom starts the deletes for one partition. Failed ones are tried again later.
func (e *expirer) removeFrom(ctx context.Context, p partition.ID, now partition.Time, deletes *errgroup.Group) {
	left := &e.states[p].firstEnd
	first := left.take()
	slot := e.slot(p) // after take, because a copy that is begun now lowers the time again
	if slot == 0 {
		return
	}
	var ended [][]byte
	horizon := now.After(expireHorizon)
	left.lower(horizon)
	err := e.cfg.Store.Expiries(slot, min(first, now), horizon, func(at partition.Time, key []byte) (more bool, err error) {
		if at > now || len(ended) == expireKeys {
			left.lower(at)
			return false, nil
		}
		ends, err := e.endsAt(slot, key, at)
		if errors.Is(err, storage.ErrCorrupt) { // if this is the only copy, its other values must still end
			e.retire(p, slot, err)
			return true, nil
		}
		if ends {
			ended = append(ended, bytes.Clone(key))
		}
		return true, err
	})
	if err != nil {
		left.lower(first)
		e.retire(p, slot, err)
		deletes.Go(func() error { return fmt.Errorf("partition %d: %w", p, err) })
	}
	for _, key := range ended {
		deletes.Go(func() error {
			err := ctx.Err()
			if err == nil {
				err = e.remove(ctx, key)
			}
			if err != nil {
				left.lower(first)
			}
			return err
		})
	}
}

// endsAt reports whether a key still has the value that ends at that time. The value may have been replaced
// or renewed.
func (e *expirer) endsAt(slot storage.Slot, key []byte, at partition.Time) (bool, error) {
	rec, _, closer, err := e.cfg.Store.Get(slot, key, 0)
	return rec.Expires == at, errors.Join(err, closer.Close())
}

// forgetEnds removes the ends of values that were replaced or renewed from the store's lists.
func (e *expirer) forgetEnds(ctx context.Context) {
	now, err := e.time.now()
	if err != nil {
		return
	}
	stale := e.cfg.Store.NewBatch()
	e.check(ctx, func(slot storage.Slot) error { return e.forgetEndsOf(slot, now, stale) })
	_ = stale.Commit() // if the store has failed, the process ends
}

// forgetEndsOf does that for one copy.
func (e *expirer) forgetEndsOf(slot storage.Slot, now partition.Time, stale *storage.Batch) error {
	var damage error
	err := e.cfg.Store.Expiries(slot, 0, now-min(now, partition.Time(0).After(lateWrite)), func(at partition.Time, key []byte) (more bool, err error) {
		ends, err := e.endsAt(slot, key, at)
		if errors.Is(err, storage.ErrCorrupt) {
			damage, err, ends = err, nil, true
		}
		if err != nil || ends {
			return true, err
		}
		stale.DeleteExpiry(slot, at, key)
		if stale.Size() > maxBatchBytes {
			err = stale.Commit()
			stale.Reset()
		}
		return true, err
	})
	return cmp.Or(err, damage)
}
