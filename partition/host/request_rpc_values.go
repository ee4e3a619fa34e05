package host

import (
	"slices"
	"sync/atomic"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

// This file executes the RPCs whose replies are charged to replyShares.

const (
	// A reply's first freeReplyBytes, and freeBytesPerOp for each operation of a batch, are not charged. Small replies
	// therefore never wait, and take about as much memory as their requests.
	freeReplyBytes = requestBytes
	freeBytesPerOp = 256

	// blockedAfter is the time after which a request that holds memory for values counts as blocked, for example by a
	// locked key. Blocked requests must not keep that memory from others (P14).
	blockedAfter = 100 * time.Millisecond
)

func returnsValues(req rpc.Call) bool {
	switch req := req.(type) {
	case *rpc.Read:
		return true
	case *rpc.Batch:
		return slices.ContainsFunc(req.Requests, admission.IsRead)
	case *rpc.OptimisticReads:
		return req.AreFirst
	case *rpc.Steps:
		return req.Steps[0].MaxBytes > 0
	}
	return false
}

// serveValues executes a peer's request, which was decoded from body, and charges its values to the peer's share. If they
// do not fit, it drops them, waits for memory, and executes the request again. It returns the call that has the response.
// The caller must release the Charge, also after an error.
func (h *Host) serveValues(caller rpc.Caller, from partition.NodeID, req rpc.Call, body []byte) (rpc.Call, *admission.Charge, error) {
	routes := h.router.Routes()
	if !routes.Up {
		return req, nil, partition.ErrNotPrimary
	}

	free := freeReplyBytes
	batch, isBatch := req.(*rpc.Batch)
	if isBatch {
		free += freeBytesPerOp * len(batch.Requests)
	}
	lane, _ := req.Lane()
	share := h.shares.of(peerLane{from, lane}, len(routes.Peers))
	charge := admission.NewCharge(caller.Context, share.replies, free)
	caller.Context = charge

	isDone, err := h.tryWithin(caller, routes, req, share, charge)
	if isDone || err != nil {
		return req, charge, err
	}

	dequeue := h.shares.tryEnqueue(share, body)
	if dequeue == nil && isBatch {
		return req, charge, nil // after an error, the sender would retry all reads at once, instead of one by one
	}
	if dequeue == nil {
		return req, charge, errRepliesFull
	}
	defer dequeue()

	err = h.shares.await(caller, charge)
	req, _ = rpc.DecodeRequest(body) // only now, because a decoded request is many times larger than its body
	if err != nil {
		return req, charge, err
	}

	switch req.(type) {
	case *rpc.Read: // a blocked Read holds no value yet
		defer time.AfterFunc(blockedAfter, func() { charge.Yield(rpc.MaxBatchedValue) }).Stop()
	case *rpc.OptimisticReads: // it cannot leave values out, so it must not be refused again
		caller.Context = charge.Context
	}
	return req, charge, h.Execute(caller, req)
}

// tryWithin executes req without waiting for memory. Unless it is done, req has had no effect, and charge knows how much
// memory it needs.
func (h *Host) tryWithin(
	caller rpc.Caller, routes *router.Routes, req rpc.Call, share *replyShare, charge *admission.Charge,
) (isDone bool, err error) {
	switch req := req.(type) {
	case *rpc.Read:
		if !h.chargeRead(routes, req, share, charge) {
			return false, nil
		}

	case *rpc.Batch:
		// Writes must be neither repeated nor kept waiting, so their batch leaves out the values that do not fit. Its sender
		// then repeats only the reads; see rpc.Batch.LackedMemory.
		err = h.Execute(caller, req)
		return !charge.IsRefused() || slices.ContainsFunc(req.Requests, admission.IsWrite), err

	case *rpc.OptimisticReads:
		err = h.Execute(caller, req)
		return !charge.IsRefused(), err

	case *rpc.Steps:
		// Steps have effects, so their values are measured first. A step that queues for a lock must not hold memory
		// meanwhile, and one that frees locks must not wait (P14). Those return one value, which is charged afterwards.
		mayWait := req.Steps[0].Kind == txn.Prepare && !req.Steps[0].Wait
		if mayWait && !charge.Take(h.executor.measureGets(routes, req.Steps)) {
			return false, nil
		}
	}
	return true, h.Execute(caller, req)
}

// chargeRead reports whether a Read may run now. Thousands can run at once, so each is charged before it loads its value.
// Within the first half of the share, which blocked requests may keep (P14), it reserves the largest possible size.
// Otherwise it looks up the real size, and only a Read that needs no memory may run now.
func (h *Host) chargeRead(routes *router.Routes, req *rpc.Read, share *replyShare, charge *admission.Charge) bool {
	if charge.Take(req.MaxBytes) && !share.replies.IsScarce() {
		return true
	}

	charge.Release()
	size := h.executor.valueSize(routes, req.Key)
	return size > req.MaxBytes || charge.TakeIfFree(size)
}

// measureGets returns the size of the values that steps would read now.
func (ex *executor) measureGets(routes *router.Routes, steps []*txn.Step) int {
	var bytes atomic.Int64
	readAll(len(steps), func(i int) {
		if steps[i].Operation.Get {
			bytes.Add(int64(ex.valueSize(routes, steps[i].Operation.Op.Key)))
		}
	})
	return min(int(bytes.Load()), steps[0].MaxBytes)
}

// valueSize returns the size of a key's stored value, without loading more than a few KiB. The read that follows reports
// any error.
func (ex *executor) valueSize(routes *router.Routes, key []byte) int {
	res, _ := ex.replicas.get(routes.PartitionOf(key), key, 0)
	defer res.Close()
	return len(res.Record.Value) + res.Record.LeftOut
}
