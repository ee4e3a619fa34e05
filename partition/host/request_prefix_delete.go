package host

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"sync"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/failpoint"
	"pipelinedht/partition/health"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
)

// This file is the primary's side of a delete by prefix. One scan of a partition finds its keys, together with the records
// that single deletes would each look up. The deletes themselves are ordinary writes: each waits for its key's lock, and
// gets its own log entry.

const (
	// A step deletes a partition's keys in slices of sliceKeys, or of sliceKeyBytes, each with its own commit. A slice takes no
	// further partition once it is that large, because other clients' writes wait for its commit.
	sliceKeys, sliceKeyBytes = 128, 64 << 10
	// A partition's share of a round is half of what a watch may lag, and at most maxSlices. Fewer rounds are cheaper: each
	// round leaves deletes in all sstables, which compactions then rewrite.
	maxSlices = 4
	// sliceScanTime ends a slice whose partitions have few keys, but are slow to read.
	sliceScanTime = 200 * time.Millisecond
)

// foundKeys holds the deletes for the keys of one partition.
type foundKeys struct {
	deletes []*partition.Request
	seen    []replica.Lookup // for each delete; not read if the scan cannot tell the key's state
	to      []byte           // the exclusive bound that the scan has reached
	bytes   int
}

// deleteStep executes an rpc.DeleteStep. The first slice determines the step's partitions, and later ones raise their bound.
func (ex *executor) deleteStep(caller rpc.Caller, routes *router.Routes, req *rpc.DeleteStep) error {
	roundEnd := req.To
	if err := ex.deleteSlice(caller, routes, req); err != nil || req.HasOldCursor || req.Finished == 0 {
		return err
	}

	// If a later slice fails, the result so far still holds, and a later step meets the error again.
	share := 0
	_ = ex.core.query(func(core *replica.Node) error {
		share = core.ChangefeedShare() / 2
		return nil
	})
	for n := 1; n < min(share/sliceKeys, maxSlices) && !bytes.Equal(req.To, roundEnd); n++ {
		next := rpc.DeleteStep{Partitions: req.Partitions[:req.Finished], Prefix: req.Prefix, From: req.To, To: roundEnd, Issued: req.Issued}
		err := ex.deleteSlice(caller, routes, &next)
		req.Deleted += next.Deleted
		if err != nil || next.Finished < req.Finished {
			break
		}
		req.To = next.To
	}
	return nil
}

// deleteSlice is like deleteStep, but makes a single commit.
func (ex *executor) deleteSlice(caller rpc.Caller, routes *router.Routes, req *rpc.DeleteStep) error {
	if err := routes.CheckPartitions(req.Partitions...); err != nil {
		return err
	}
	rest := partition.Listing{Prefix: req.Prefix, From: req.From, Before: req.To}
	keys, ok := rangeAfter(&rest, nil)
	if !ok {
		req.Finished = len(req.Partitions)
		return nil
	}

	var deletes []*partition.Request
	var seen []replica.Lookup
	var ends []int // for each scanned partition, the end of its deletes
	var scanErr error
	keyBytes := 0
	start := time.Now()
	for _, p := range req.Partitions {
		var found foundKeys
		if found, scanErr = ex.findKeys(routes, p, keys, req.Issued); scanErr != nil {
			break
		}
		if !bytes.Equal(found.to, keys.to) {
			keys.to, req.To = found.to, found.to
		}

		deletes = append(deletes, found.deletes...)
		seen = append(seen, found.seen...)
		ends = append(ends, len(deletes))
		keyBytes += found.bytes
		if len(deletes) >= sliceKeys || keyBytes >= sliceKeyBytes || time.Since(start) >= sliceScanTime {
			break
		}
	}

	var singles sync.WaitGroup
	ex.proposeBatch(caller, routes, deletes, seen, func(d *partition.Request) {
		singles.Go(func() { d.Outcome, d.Err = ex.write(caller, routes, &d.Op) })
	})
	singles.Wait()

	var writeErr error
	req.Finished = len(ends)
	for i, d := range slices.Backward(deletes) {
		if d.Err != nil {
			writeErr = d.Err
			req.Finished, _ = slices.BinarySearch(ends, i+1)
		} else if d.Outcome.Existed {
			req.Deleted++
		}
	}

	req.HasOldCursor = errors.Is(writeErr, partition.ErrOldCursor)
	if req.Finished > 0 || req.Deleted > 0 || req.HasOldCursor {
		return nil
	}
	return cmp.Or(writeErr, scanErr)
}

// findKeys returns deletes for the first keys of a partition in a range.
//
// It must miss no key that a read could have returned, so it takes a listing's steps in the same order: the locks, then the
// store, then the leases and pending writes. A locked or pending key gets a delete even if the store has no value. The
// key's transaction may have committed, and its pending delete may never commit.
func (ex *executor) findKeys(routes *router.Routes, p partition.ID, keys keyRange, issued partition.Time) (foundKeys, error) {
	found := foundKeys{to: keys.to}
	var applied partition.Seq
	var locked [][]byte
	err := cmp.Or(ex.checkServed(p), ex.core.query(func(core *replica.Node) (err error) {
		applied = core.Applied(p)
		locked, err = ex.lockedKeys(core, routes, p, keys)
		return err
	}))
	if err != nil {
		return found, err
	}

	// The deletes need no operation ID, because they are never retried. The next step scans again.
	op := partition.Op{Kind: partition.OpDelete, Term: routes.Rows[p].Term, Attempt: 1, MadeAfter: applied, Issued: issued}
	add := func(key []byte, seen replica.Lookup) {
		op.Key = bytes.Clone(key)
		found.deletes = append(found.deletes, &partition.Request{Op: op})
		found.seen = append(found.seen, seen)
		found.bytes += len(key)
	}

	if slot := ex.replicas.slot(p); slot != noSlot {
		records := 0
		err = ex.store.KeysBetween(slot, keys.from, keys.to, func(key []byte, rec partition.Record) bool {
			if records == sliceKeys || found.bytes >= sliceKeyBytes {
				found.to = bytes.Clone(key)
				return false
			}
			records++
			if !rec.Tombstone {
				rec.Value, rec.LeftOut = nil, 0
				add(key, replica.Lookup{Read: true, Applied: applied, Found: true, Record: rec})
			}
			return true
		})
		if err != nil {
			return found, ex.replicas.failRead(p, slot, err)
		}
	}

	keys.to = found.to
	pending, err := ex.core.pending(routes, p, keys, ex.core.clock())
	if failpoint.On(failpoint.DeleteOnlyStored) {
		return found, err
	}
	for _, key := range append(pending, locked...) {
		isKey := func(d *partition.Request) bool { return bytes.Equal(d.Op.Key, key) }
		if keys.contains(key) && !slices.ContainsFunc(found.deletes, isKey) {
			add(key, replica.Lookup{})
		}
	}
	return found, err
}

// deleteFence executes an rpc.DeleteFence.
func (ex *executor) deleteFence(routes *router.Routes, req *rpc.DeleteFence) error {
	if err := routes.CheckPartitions(req.Partitions...); err != nil {
		return err
	}

	err := partition.ErrUnavailable // if the Host has stopped
	ex.core.do(func(core *replica.Node, now health.Instant) {
		core.FencePrefix(req.Prefix, now)
		for _, p := range req.Partitions {
			if err = core.CheckRead(p, routes.Rows[p].Term, nil, now); err != nil { // no key is empty, so this checks only the leases
				return
			}
			req.Finished++
		}
	})
	if req.Finished > 0 {
		return nil
	}
	return err
}
