package host

import (
	"bytes"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/storage"
)

// This file finds expired keys in the store's expiry index. Each scan resumes where the previous scan ended. Scanning
// from the start would step over every deleted entry that compactions have not dropped yet.

const (
	// expiryHorizon limits how far into the future a scan looks for the next expiry, because that part of the index
	// also contains deleted entries to step over.
	expiryHorizon = time.Minute
	// maxDueKeyBytes bounds the memory of a batch of long keys.
	maxDueKeyBytes = 1 << 20
)

// nextExpiry is a lower bound on the unprocessed expiries in one replica. It starts at 0, so the first pass scans the
// index from the beginning.
type nextExpiry struct{ at atomic.Uint64 }

// never is later than every expiry.
const never = ^partition.Time(0)

func (n *nextExpiry) load() partition.Time { return partition.Time(n.at.Load()) }

// lower reduces the bound to expiry, if that is earlier. Call it only after the value is in the store, where a scan can
// find it.
func (n *nextExpiry) lower(expiry partition.Time) {
	for {
		first := n.at.Load()
		if first <= uint64(expiry) || n.at.CompareAndSwap(first, uint64(expiry)) {
			return
		}
	}
}

// take returns the bound and resets it to the maximum time. The caller must scan from the returned time, and call lower
// for the values that it leaves in the store.
func (n *nextExpiry) take() partition.Time { return partition.Time(n.at.Swap(uint64(never))) }

// dueKey is an expiry index entry whose expiry has passed.
type dueKey struct {
	storage.Expiry
	partition partition.ID
	slot      storage.Slot
	state     dueState
	readTime  time.Duration // time taken to read the key's record
}

// dueState is the result of checking an expiry index entry against the key's record.
type dueState uint8

const (
	isUnread  dueState = iota
	isCurrent          // the value still has the entry's expiry
	isStale            // the value was replaced, renewed or deleted
)

type dueKeys struct {
	keys  []dueKey
	bytes int
}

func (d *dueKeys) add(k dueKey) {
	d.keys = append(d.keys, k)
	d.bytes += len(k.Key)
}

func (d *dueKeys) isFull(limit int) bool { return len(d.keys) >= limit || d.bytes >= maxDueKeyBytes }

// expiryScan is the cursor of a batched scan of one replica's expiry index. The scan runs to its end even if nextExpiry
// is lowered meanwhile, so keys that cannot be deleted do not block later keys.
type expiryScan struct {
	from  storage.Expiry
	until partition.Time // inclusive upper bound on the expiries to scan
}

// firstDue returns a lower bound on the expiries that nextDue has yet to return.
func (s *replicaState) firstDue() partition.Time {
	if s.expiryScan != nil {
		return s.expiryScan.from.At
	}
	return s.nextExpiry.load()
}

// nextDue returns a partition's next expired index entries. Each entry is returned once, unless the caller lowers
// nextExpiry to the entry's time.
func (rs *replicas) nextDue(p partition.ID, now partition.Time, limit int) (dueKeys, error) {
	state := &rs.states[p]
	if state.expiryScan == nil {
		state.expiryScan = &expiryScan{from: storage.Expiry{At: min(state.nextExpiry.take(), now)}, until: now}
		if state.expiryScan.from.At == 0 && failpoint.On(failpoint.ForgetBacklog) {
			state.expiryScan.from.At = now
		}
	}

	scan := state.expiryScan
	due, err := rs.advance(p, scan, limit)
	if err != nil || scan.isDone() {
		state.nextExpiry.lower(scan.from.At)
		state.expiryScan = nil
	}
	return due, err
}

func (s *expiryScan) isDone() bool { return s.from.At > s.until }

// advance reads the next batch of a scan. Afterwards scan.from is a lower bound on the entries that follow.
func (rs *replicas) advance(p partition.ID, scan *expiryScan, limit int) (due dueKeys, err error) {
	slot := rs.slot(p)
	if slot == noSlot { // the values of a new replica will lower the bounds again
		scan.from = storage.Expiry{At: never}
		return due, nil
	}

	next := storage.Expiry{At: scan.until.After(expiryHorizon)}
	err = rs.store.Expiries(slot, scan.from, next.At, func(at partition.Time, key []byte) (more bool, err error) {
		entry := storage.Expiry{At: at, Key: bytes.Clone(key)}
		if at > scan.until || due.isFull(limit) {
			next = entry
			return false, nil
		}
		due.add(dueKey{Expiry: entry, partition: p, slot: slot})
		return true, nil
	})
	if err != nil {
		rs.reportCorruption(p, slot, err)
		return due, err
	}

	scan.from = next
	return due, nil
}

// checkDue reads each key's record and sets the key's state, using the given number of concurrent readers.
func (rs *replicas) checkDue(ctx context.Context, keys []dueKey, readers int) {
	readConcurrently(len(keys), readers, func(i int) {
		if ctx.Err() == nil {
			start := time.Now()
			keys[i].state = rs.stateOf(&keys[i])
			keys[i].readTime = time.Since(start)
		}
	})
}

func (rs *replicas) stateOf(k *dueKey) dueState {
	rec, _, closer, err := rs.store.Get(k.slot, k.Key, 0)
	defer closer.Close()

	switch {
	case errors.Is(err, storage.ErrCorrupt): // skip the key, so that a sole replica's other values still expire
		rs.reportCorruption(k.partition, k.slot, err)
		return isUnread
	case err != nil:
		rs.states[k.partition].nextExpiry.lower(k.At)
		return isUnread
	case rec.Expires == k.At:
		return isCurrent
	}
	return isStale
}
