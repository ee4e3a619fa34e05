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
	// maxExpiryInterval is the longest time between two passes over the partitions.
	maxExpiryInterval = 500 * time.Millisecond
	// minExpiryInterval is the shortest, so that values which expire at about the same time are deleted together.
	minExpiryInterval  = 20 * time.Millisecond
	maxExpiriesPerScan = 1024 // keys deleted from one partition in one pass
	expiryConcurrency  = 64   // deletes in flight
	// expiryPassTimeout limits one pass. The next one starts at another partition, so partitions that cannot be
	// written do not starve the rest.
	expiryPassTimeout = time.Second

	// expiryHorizon is how far ahead a scan looks for the next expiry. Without a limit, each scan would step over the
	// index entries of all deleted values that were to expire later, until a compaction drops them.
	expiryHorizon = time.Minute

	pruneInterval = time.Minute
	// maxWriteDelay is longer than a write can take from the core to the store. So an index entry that expired this
	// long ago, and has no value in the store, will never get one.
	maxWriteDelay = time.Minute
)

// expirer deletes values whose TTL has expired.
//
// Expiry is a replicated delete: a value is gone when that delete is committed, and not before. So it cannot reappear
// after a failover. There are two ways to it:
//
//   - active: run scans the store's expiry index, and wakes up for the next expiry, so a lock that is not renewed is
//     free at once.
//   - lazy: a request that finds an expired value calls remove, and waits for it.
type expirer struct {
	self     partition.NodeID
	store    *storage.Store
	replicas *replicas
	ttlClock *ttlClock
	routes   func() *router.Routes
	writeNow func(context.Context, partition.Op) error // one attempt, without retries
	logger   *slog.Logger
}

// remove makes one attempt to delete an expired value. The delete is replicated like any write. The caller retries.
func (e *expirer) remove(ctx context.Context, key []byte) error {
	if err := e.writeNow(ctx, partition.Op{Kind: partition.OpExpire, Key: key}); err != nil {
		return fmt.Errorf("%w: the value has expired, and cannot be removed now: %v", partition.ErrUnavailable, err)
	}
	return nil
}

// removeAll is remove for many keys in parallel.
func (e *expirer) removeAll(ctx context.Context, keys [][]byte) error {
	return forEachParallel(ctx, expiryConcurrency, keys, e.remove)
}

// nextExpiry is a lower bound on the expiries in one replica: all values that expire earlier have been deleted. It
// starts at 0, so the first pass scans the index from its start.
type nextExpiry struct{ at atomic.Uint64 }

// never is later than every expiry.
const never = ^partition.Time(0)

func (n *nextExpiry) load() partition.Time { return partition.Time(n.at.Load()) }

// lower lowers the bound to expiry. Call it once a value with that expiry is in the store.
func (n *nextExpiry) lower(expiry partition.Time) {
	for {
		first := n.at.Load()
		if first <= uint64(expiry) || n.at.CompareAndSwap(first, uint64(expiry)) {
			return
		}
	}
}

// take returns the bound and resets it to never. The caller then scans from there, and calls lower for the values that
// remain.
func (n *nextExpiry) take() partition.Time { return partition.Time(n.at.Swap(uint64(never))) }

// run deletes the expired values of which this node is the primary, each a moment after its expiry. It also saves the
// TTL clock.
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

// removeExpired makes one pass over the partitions of which this node is the primary, and returns the delay until the
// next pass.
func (e *expirer) removeExpired(ctx context.Context, routes *router.Routes, now partition.Time) time.Duration {
	if !routes.Up {
		return maxExpiryInterval
	}

	ctx, cancel := context.WithTimeout(ctx, expiryPassTimeout)
	defer cancel()
	var deletes errgroup.Group
	deletes.SetLimit(expiryConcurrency)

	next := never
	offset := rand.IntN(len(routes.Table))
	for i := range routes.Table {
		p := partition.ID((offset + i) % len(routes.Table))
		row := &routes.Table[p]
		first := &e.replicas.states[p].nextExpiry
		// Below the minimum in-sync set, each delete would wait in vain and delay others.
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

	now, err = e.ttlClock.now()
	if err != nil || next > now.After(maxExpiryInterval) {
		return maxExpiryInterval
	}
	return max(now.Until(next), minExpiryInterval)
}

// removeFrom starts the deletes for one partition. Failed ones are retried in a later pass.
func (e *expirer) removeFrom(ctx context.Context, p partition.ID, now partition.Time, deletes *errgroup.Group) {
	next := &e.replicas.states[p].nextExpiry
	first := next.take()
	slot := e.replicas.slot(p) // after take, so that a replica created from now on lowers the bound again
	if slot == noSlot {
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
		if errors.Is(err, storage.ErrCorrupt) { // if this is the only replica, its other values must still expire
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

// expiresAt reports whether a key's value still has that expiry. It may have been replaced or renewed.
func (e *expirer) expiresAt(slot storage.Slot, key []byte, expiry partition.Time) (bool, error) {
	rec, _, closer, err := e.store.Get(slot, key, 0)
	return rec.Expires == expiry, errors.Join(err, closer.Close())
}

// pruneIndex removes the stale entries that replaced or renewed values have left in the expiry index.
func (e *expirer) pruneIndex(ctx context.Context) {
	now, err := e.ttlClock.now()
	if err != nil {
		return
	}
	stale := e.store.NewBatch()
	e.replicas.forEach(ctx, func(slot storage.Slot) error { return e.pruneReplicaIndex(slot, now, stale) })
	_ = stale.Commit() // a failed store stops the process anyway
}

// pruneReplicaIndex is pruneIndex for one replica.
func (e *expirer) pruneReplicaIndex(slot storage.Slot, now partition.Time, stale *storage.Batch) error {
	var damage error
	err := e.store.Expiries(slot, 0, now-min(now, partition.Time(0).After(maxWriteDelay)), func(expiry partition.Time, key []byte) (more bool, err error) {
		current, err := e.expiresAt(slot, key, expiry)
		if errors.Is(err, storage.ErrCorrupt) {
			damage = err
			return true, nil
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
