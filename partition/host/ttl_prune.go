package host

import (
	"context"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
)

const (
	pruneInterval = time.Minute
	// maxWriteDelay is an upper bound on the time that a write takes from the core to the store. An expiry index entry
	// that expired this long ago and has no matching value can be pruned, because that value cannot still be in flight.
	maxWriteDelay = time.Minute
	maxPruneBatch = 1024
)

// pruneIndex removes the stale entries that replaced or renewed values have left in the expiry index. Each replica does
// that by itself.
func (e *expirer) pruneIndex(ctx context.Context) {
	now, err := e.ttlClock.now()
	if err != nil || e.replicas.currentMap() == nil {
		return
	}

	until := now - min(now, partition.Time(0).After(maxWriteDelay))
	stale := e.store.NewBatch()
	for p := range e.replicas.states {
		bound := &e.replicas.states[p].nextStale
		if bound.load() <= until {
			scan := expiryScan{from: storage.Expiry{At: bound.take()}, until: until}
			bound.lower(e.pruneReplica(ctx, partition.ID(p), &scan, stale))
		}
	}
	_ = stale.Commit() // a failed store stops the process anyway
}

// pruneReplica prunes one replica's expiry index, and returns the time from which to resume.
//
// It stops at the first expired value that the primary has not deleted yet. Otherwise every replica would read the
// primary's whole expiry backlog once a minute. For the same reason, the first batch has a single key.
//
// It does not stop at a key that a transaction has locked. The lock can last for hours, and every attempt to expire
// that key would rescan the unpruned entries after it.
func (e *expirer) pruneReplica(ctx context.Context, p partition.ID, scan *expiryScan, stale *storage.Batch) partition.Time {
	for limit := 1; !scan.isDone() && ctx.Err() == nil; limit = min(2*limit, maxPruneBatch) {
		due, err := e.replicas.advance(p, scan, limit)
		if err != nil {
			break
		}

		e.replicas.checkDue(ctx, due.keys, readConcurrency)
		for _, k := range due.keys {
			switch k.state {
			case isCurrent:
				if !e.isLocked(&k) {
					return k.At
				}
				e.replicas.states[p].nextStale.lower(k.At) // the transaction may yet make the entry stale
			case isStale:
				stale.DeleteExpiry(k.slot, k.At, k.Key)
			}
		}

		if stale.Size() > maxBatchBytes {
			_ = stale.Commit() // a failed store stops the process anyway
			stale.Reset()
		}
	}
	return scan.from.At
}

// isLocked reports whether a transaction has locked a key. It reads the store, because the core tracks locks only on
// the primary.
func (e *expirer) isLocked(k *dueKey) bool {
	_, found, closer, _ := e.store.Get(k.slot, txn.IntentKey(k.Key), 0) // after an error, pruning only stops early
	closer.Close()
	return found
}
