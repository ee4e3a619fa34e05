package host

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
)

// maxAttempts limits how often an operation rereads the store because of concurrent writes to its key.
const maxAttempts = 16

var errBusyKey = fmt.Errorf("%w: the key is written without pause", partition.ErrUnavailable)

// primary reads and writes the keys of which this node is the primary. It does the I/O and the waiting, and the core
// makes the decisions.
type primary struct {
	core        *lockedCore
	store       *storage.Store
	replicas    *replicas
	ttlClock    *ttlClock
	expirer     *expirer
	replies     *replyMemory
	unservedErr func(p partition.ID, elapsed time.Duration) error // Config.UnservedErr
}

// read does a linearizable read of a key. If the key has a pending write, it waits for the commit and returns that
// write's result. If the value has expired, it deletes it first. A value above maxBytes is left out.
func (pr *primary) read(caller rpc.Caller, routes *router.Routes, key []byte, maxBytes int) (partition.Result, error) {
	p := routes.PartitionOf(key)
	if err := pr.awaitIntent(caller, routes, p, key); err != nil {
		return partition.Result{}, err
	}
	return pr.readCommitted(caller, routes, p, key, maxBytes)
}

// readCommitted is read without the barrier of transactions, for callers that have passed it or need none.
func (pr *primary) readCommitted(
	caller rpc.Caller, routes *router.Routes, p partition.ID, key []byte, maxBytes int,
) (partition.Result, error) {
	for range maxAttempts {
		res, err := pr.tryRead(routes, p, key, maxBytes)
		if errors.Is(err, replica.ErrPending) {
			res, err = pr.awaitWrite(caller, routes, p, key)
			if err == nil {
				err = pr.ttlClock.setTTL(&res)
			}
		}
		switch {
		case err == nil:
			err = res.LeaveOut(maxBytes)
			return res, err
		case errors.Is(err, replica.ErrExpired):
			if err := pr.expirer.remove(caller.Client, key); err != nil {
				return partition.Result{}, err
			}
		case !errors.Is(err, replica.ErrRetry):
			return partition.Result{}, err
		}
	}
	return partition.Result{}, errBusyKey
}

// tryRead is one attempt at a read, which waits for nothing but the store. Among its errors are replica.ErrPending
// and replica.ErrExpired. A value above maxBytes may be left out.
//
// It reads the store first, and then has the core check that this node is still the primary with valid leases, and
// that the key has no pending write. In the other order, another node could take over and accept a write between the
// check and the read.
func (pr *primary) tryRead(routes *router.Routes, p partition.ID, key []byte, maxBytes int) (partition.Result, error) {
	res, readErr := pr.replicas.get(p, key, maxBytes)
	err := pr.core.checkRead(routes, p, key)
	if err == nil {
		err = readErr
	}
	if err == nil {
		err = pr.ttlClock.setTTL(&res)
	}
	if err != nil {
		res.Close()
		return partition.Result{}, err
	}
	return res, nil
}

// awaitWrite waits until a key's pending write is committed, and returns its result.
func (pr *primary) awaitWrite(caller rpc.Caller, routes *router.Routes, p partition.ID, key []byte) (partition.Result, error) {
	w, err := pr.core.awaitRead(caller, routes, p, key)
	if err != nil {
		return partition.Result{}, err
	}
	resp, err := w.wait()
	return resultOf(resp.Record.Found, resp.Record.Record), err
}

// write executes a write, and waits for its commit. If it times out first, the error is partition.ErrUnknown. A write
// that is sure to time out is refused.
func (pr *primary) write(caller rpc.Caller, routes *router.Routes, op *partition.Op) (partition.Outcome, error) {
	p := routes.PartitionOf(op.Key)
	if err := pr.checkServed(p); err != nil {
		return partition.Outcome{}, err
	}
	var renewed renewedValue
	defer renewed.release(pr.replies)
	for range maxAttempts {
		var seen replica.Lookup
		if op.NeedsRecord() || op.TTL != 0 { // a write with a TTL reads the old expiry, for Entry.Ended
			var err error
			seen, err = pr.readForWrite(p, op)
			if err == nil && seen.Record.LeftOut != 0 && op.Kind == partition.OpRenew {
				err = renewed.load(pr, caller, p, op.Key, &seen)
			}
			if err != nil && op.NeedsRecord() {
				return partition.Outcome{}, err
			}
		}
		w, out, err := pr.core.propose(caller, p, op, seen)
		if errors.Is(err, replica.ErrNeedRecord) {
			continue // the key was written meanwhile
		}
		if errors.Is(err, replica.ErrExpired) {
			if err := pr.expirer.remove(caller.Client, op.Key); err != nil {
				return partition.Outcome{}, err
			}
			continue
		}
		if w == nil {
			return out, err
		}
		resp, err := w.wait()
		return resp.Outcome, err
	}
	return partition.Outcome{}, errBusyKey
}

// writeAtOnce is write for a blind write: one that does not depend on the current record. It does not block, and calls
// onResponse under lockedCore.mu. If it returns false, nothing has happened, and the caller must use write.
func (pr *primary) writeAtOnce(caller rpc.Caller, routes *router.Routes, op *partition.Op, onResponse func(replica.Response)) bool {
	p := routes.PartitionOf(op.Key)
	if op.NeedsRecord() || op.TTL != 0 || pr.checkServed(p) != nil {
		return false
	}
	wall := pr.core.wallStamp()
	pr.core.mu.Lock()
	defer pr.core.mu.Unlock()
	w, _, _ := pr.core.proposeLocked(caller, p, op, replica.Lookup{}, 0, wall, new(sync.WaitGroup)) // write will report the error
	if w != nil {
		w.onResponse = onResponse
	}
	pr.core.dispatchLocked()
	return w != nil
}

// checkServed returns an error if a write to the partition is sure to time out.
func (pr *primary) checkServed(p partition.ID) error {
	if err := pr.unservedErr(p, 0); err != nil {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, err)
	}
	return nil
}

// readForWrite reads the current record, which the core needs to evaluate an operation. It keeps the value only for a
// renewal, which writes it again, and for an add. A large value is left out.
func (pr *primary) readForWrite(p partition.ID, op *partition.Op) (replica.Lookup, error) {
	seen := replica.Lookup{Read: true}
	err := pr.core.query(func(core *replica.Node) error {
		seen.Applied = core.Applied(p) // before the read, so the read reflects at least this entry
		return nil
	})
	slot := pr.replicas.slot(p)
	if slot == 0 || err != nil {
		return seen, err
	}
	if op.Kind == partition.OpDelete {
		rec, found, known := pr.replicas.states[p].readAhead.get(slot, op.Key)
		if known {
			rec.Value, rec.LeftOut = nil, 0
			seen.Found, seen.Record = found, rec
			return seen, nil
		}
	}
	rec, found, closer, err := pr.store.Get(slot, op.Key, 0)
	switch {
	case op.Kind == partition.OpRenew, op.Kind == partition.OpAdd && len(rec.Value) <= partition.MaxNumber+partition.MaxFields:
		rec.Value = bytes.Clone(rec.Value) // the memory belongs to the store
	default:
		rec.Value, rec.LeftOut = nil, 0
	}
	closeErr := closer.Close()
	if err == nil {
		err = closeErr
	}
	if err != nil {
		pr.replicas.reportDamage(p, slot, err)
		return seen, fmt.Errorf("%w: %v", partition.ErrUnavailable, err)
	}
	seen.Found, seen.Record = found, rec
	return seen, nil
}
