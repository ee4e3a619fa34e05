package host

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/partition"
	"pipelinedht/partition/router"
	"pipelinedht/partition/storage"
)

const (
	// maxExpiryInterval is the longest pause between two searches for expired values.
	maxExpiryInterval = 500 * time.Millisecond
	// minExpiryInterval is the shortest, so that values which end at about the same time are removed together.
	minExpiryInterval  = 20 * time.Millisecond
	maxExpiriesPerScan = 1024 // keys that are removed from a partition at a time
	expiryConcurrency  = 64   // deletes that are under way at once
	// expiryPassTimeout is how long one search may remove keys. The next one begins with other partitions, so
	// partitions that cannot be written do not delay the rest.
	expiryPassTimeout = time.Second

	// expiryHorizon is how far a search looks for the next expiry. Without a limit, each search would walk the
	// entries of all deleted values that were to expire later, until a compaction drops them.
	expiryHorizon = time.Minute

	pruneInterval = time.Minute
	// maxWriteDelay is longer than a write can take from the core's decision to the store. So a value that ended
	// so long ago, and is not in the store, will never come.
	maxWriteDelay = time.Minute
)

// expirer removes values whose time to live has ended.
//
// A value with a TTL is gone when a delete of it is committed, and not before. So no client can see it again
// afterwards, whichever copy becomes primary. A reader that finds an expired value starts the delete and
// waits for it. run finds most expired values, in the store's lists of ends. It knows when the next value
// ends, so a lock that is not renewed is free at once.
type expirer struct {
	self     partition.NodeID
	store    *storage.Store
	replicas *replicas
	ttlClock *ttlClock
	routes   func() *router.Routes
	writeNow func(context.Context, partition.Op) error // one attempt, without retries
	logger   *slog.Logger
}

// remove deletes a key whose value has expired, if that is possible now. The primary sends the delete to the
// copies like any other write. remove does not repeat failed attempts. Its callers do.
func (e *expirer) remove(ctx context.Context, key []byte) error {
	if err := e.writeNow(ctx, partition.Op{Kind: partition.OpExpire, Key: key}); err != nil {
		return fmt.Errorf("%w: the value has expired, and cannot be removed now: %v", partition.ErrUnavailable, err)
	}
	return nil
}

// removeAll is remove for many keys, at the same time.
func (e *expirer) removeAll(ctx context.Context, keys [][]byte) error {
	return forEachParallel(ctx, expiryConcurrency, keys, e.remove)
}

// nextExpiry is a time for one partition. The expirer has already removed all values that end before it. It
// begins with 0, so the whole store is searched first.
type nextExpiry struct{ at atomic.Uint64 }

// never is above every end.
const never = ^partition.Time(0)

func (f *nextExpiry) load() partition.Time { return partition.Time(f.at.Load()) }

// lower is called when a value that ends at that time is in the store.
func (f *nextExpiry) lower(expiry partition.Time) {
	for {
		first := f.at.Load()
		if first <= uint64(expiry) || f.at.CompareAndSwap(first, uint64(expiry)) {
			return
		}
	}
}

// take returns the time and sets it to forever. The caller then looks at all values that end from there on,
// and calls lower for those that are left.
func (f *nextExpiry) take() partition.Time { return partition.Time(f.at.Swap(uint64(never))) }

// run removes expired keys of which this node is the primary, each a moment after its end. It also saves the
// cluster's time.
func (e *expirer) run(ctx context.Context) {
	timer := time.NewTimer(maxExpiryInterval)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
		}
		delay := maxExpiryInterval
		if now, err := e.ttlClock.now(); err == nil {
			e.ttlClock.save(now)
			delay = e.removeExpired(ctx, e.routes(), now)
		}
		timer.Reset(delay)
	}
}

// removeExpired removes the keys of which this node is the primary and whose time is over at now. It returns
// the pause after which there is more to do.
func (e *expirer) removeExpired(ctx context.Context, routes *router.Routes, now partition.Time) time.Duration {
	if !routes.Up {
		return maxExpiryInterval
	}
	ctx, cancel := context.WithTimeout(ctx, expiryPassTimeout)
	defer cancel()
	var deletes errgroup.Group
	deletes.SetLimit(expiryConcurrency)
	next, offset := never, rand.IntN(len(routes.Table))
	for i := range routes.Table {
		p := partition.ID((offset + i) % len(routes.Table))
		row, first := &routes.Table[p], &e.replicas.states[p].nextExpiry
		// If the row is short, each delete would wait in vain, and delay others.
		if row.Primary != e.self || row.IsShort() {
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
		return minExpiryInterval
	case err != nil:
		e.logger.Debug("cannot remove all keys that have expired: trying again", "error", err)
		return maxExpiryInterval
	}
	if now, err = e.ttlClock.now(); err != nil || next > now.After(maxExpiryInterval) {
		return maxExpiryInterval
	}
	return max(now.Until(next), minExpiryInterval)
}

// removeFrom starts the deletes for one partition. Failed ones are tried again later.
func (e *expirer) removeFrom(ctx context.Context, p partition.ID, now partition.Time, deletes *errgroup.Group) {
	next := &e.replicas.states[p].nextExpiry
	first := next.take()
	slot := e.replicas.slot(p) // after take, because a copy that is begun now lowers the time again
	if slot == 0 {
		return
	}
	var expired [][]byte
	horizon := now.After(expiryHorizon)
	next.lower(horizon)
	err := e.store.Expiries(slot, min(first, now), horizon, func(expiry partition.Time, key []byte) (more bool, err error) {
		if expiry > now || len(expired) == maxExpiriesPerScan {
			next.lower(expiry)
			return false, nil
		}
		current, err := e.expiresAt(slot, key, expiry)
		if errors.Is(err, storage.ErrCorrupt) { // if this is the only copy, its other values must still end
			e.replicas.reportDamage(p, slot, err)
			return true, nil
		}
		if current {
			expired = append(expired, bytes.Clone(key))
		}
		return true, err
	})
	if err != nil {
		next.lower(first)
		e.replicas.reportDamage(p, slot, err)
		deletes.Go(func() error { return fmt.Errorf("partition %d: %w", p, err) })
	}
	for _, key := range expired {
		deletes.Go(func() error {
			err := ctx.Err()
			if err == nil {
				err = e.remove(ctx, key)
			}
			if err != nil {
				next.lower(first)
			}
			return err
		})
	}
}

// expiresAt reports whether a key still has the value that ends at that time. The value may have been replaced
// or renewed.
func (e *expirer) expiresAt(slot storage.Slot, key []byte, expiry partition.Time) (bool, error) {
	rec, _, closer, err := e.store.Get(slot, key, 0)
	return rec.Expires == expiry, errors.Join(err, closer.Close())
}

// pruneIndex removes the ends of values that were replaced or renewed from the store's lists.
func (e *expirer) pruneIndex(ctx context.Context) {
	now, err := e.ttlClock.now()
	if err != nil {
		return
	}
	stale := e.store.NewBatch()
	e.replicas.forEach(ctx, func(slot storage.Slot) error { return e.pruneReplicaIndex(slot, now, stale) })
	_ = stale.Commit() // if the store has failed, the process ends
}

// pruneReplicaIndex does that for one copy.
func (e *expirer) pruneReplicaIndex(slot storage.Slot, now partition.Time, stale *storage.Batch) error {
	var damage error
	err := e.store.Expiries(slot, 0, now-min(now, partition.Time(0).After(maxWriteDelay)), func(expiry partition.Time, key []byte) (more bool, err error) {
		current, err := e.expiresAt(slot, key, expiry)
		if errors.Is(err, storage.ErrCorrupt) {
			damage, err, current = err, nil, true
		}
		if err != nil || current {
			return true, err
		}
		stale.DeleteExpiry(slot, expiry, key)
		if stale.Size() > maxBatchBytes {
			err = stale.Commit()
			stale.Reset()
		}
		return true, err
	})
	return cmp.Or(err, damage)
}
