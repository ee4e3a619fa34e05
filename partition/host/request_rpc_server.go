package host

import (
	"cmp"
	"context"
	"errors"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/latency"
	"pipelinedht/partition/replica"
	"pipelinedht/partition/router"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/wire"
)

// Execute executes a local or forwarded request and stores the response in req. It returns partition.ErrNotPrimary if
// this node is not the primary. Package rpc can encode every error that Execute returns.
func (h *Host) Execute(caller rpc.Caller, req rpc.Call) (err error) {
	routes := h.router.Routes()
	if !routes.Up {
		return partition.ErrNotPrimary
	}

	switch req := req.(type) {
	case *rpc.Read:
		try := h.executor.tryRead
		if req.IsOfBatch {
			try = h.executor.tryReadInTurn(caller)
		}
		req.Result, err = h.executor.read(caller, routes, req.Key, req.MaxBytes, try)
	case *rpc.Write:
		h.pacer.wrote(opBytes(&req.Op))
		req.Outcome, err = h.executor.write(caller, routes, &req.Op)
	case *rpc.Await:
		err = h.keyWaits.await(caller, routes, req.Wait)
	case *rpc.Batch:
		for _, r := range req.Requests {
			if !r.Read {
				h.pacer.wrote(opBytes(&r.Op))
			}
		}
		h.executor.batch(caller, routes, req)
	case *rpc.Steps:
		for _, s := range req.Steps {
			h.pacer.wrote(opBytes(&s.Operation.Op))
		}
		h.snapshots.recordSteps(req.Steps)
		err = h.executor.steps(caller, routes, req.Steps)
	case *rpc.OptimisticReads:
		err = h.executor.optimisticRead(routes, req, admission.ChargeOf(caller.Context))
	case *rpc.Running:
		req.Running = h.router.IsRunning(req.Attempt)
	case *rpc.Continuity:
		req.Since = h.router.ContinuousSince()
	case *rpc.OldestIntents:
		err = h.executor.oldestIntents(routes, req)
	case *rpc.List:
		err = h.listings.list(caller, routes, req)
	case *rpc.Count:
		err = h.listings.count(caller, routes, req)
	case *rpc.DeleteStep:
		err = h.executor.deleteStep(caller, routes, req)
		h.pacer.wrote(req.Deleted * (len(req.From) + recordOverhead))
	case *rpc.DeleteFence:
		err = h.executor.deleteFence(routes, req)
	case *rpc.SnapshotPage:
		err = h.snapshots.servePage(caller, routes, req)
	case *rpc.CutStep:
		err = h.cuts.step(caller, routes, req)
	case *rpc.CutPage:
		err = h.cuts.servePage(caller, req)
	case *rpc.Digest:
		err = h.comparer.serveDigest(caller, routes, req)
	case *rpc.Poll:
		err = h.changefeeds.poll(caller, routes, req)
	}
	return err
}

// Serve handles an RPC that another node's Host has sent with Net.Call. It takes ownership of body. ctx is done when
// the sender stops waiting. The response is the concatenation of the slices in reply. If release is not nil, the caller
// must call release when it no longer needs reply.
//
// A node that requests a large value reserves memory for the value on its own side. That does not bound this node's
// memory, because many nodes may request large values and read the responses slowly. Serve therefore reserves space in
// replyMemory, waiting if necessary, before reading the value. Smaller values are charged as they are read; see
// serveValues.
func (h *Host) Serve(ctx context.Context, from partition.NodeID, body []byte) (reply [][]byte, release func()) {
	req, err := rpc.DecodeRequest(body)
	if err != nil {
		h.logInvalid(from, err)
		return encodeResponse(new(rpc.Read), err), nil
	}

	trace := &latency.Trace{Context: ctx}
	caller := rpc.NewCaller(trace)
	var reserved int64
	var charge *admission.Charge
	switch size := maxResponseBytes(req); {
	case size > 0:
		reserved, err = h.replies.reserve(caller, size)
		if err != nil {
			return encodeResponse(req, err), nil
		}
		err = h.Execute(caller, req)
	case returnsValues(req):
		req, charge, err = h.serveValues(caller, from, req, body)
	default:
		err = h.Execute(caller, req)
	}

	if errors.Is(err, router.ErrNoPartition) {
		h.logInvalid(from, err)
	}
	h.observeRPC(caller.Start, req, err)

	read, ok := req.(*rpc.Read)
	switch {
	case reserved > 0: // the value is sent from the store's memory, without a copy
		return h.encodeTraced(trace, req, err), func() {
			if ok {
				read.Result.Close()
			}
			h.replies.release(reserved)
		}
	case ok:
		read.Result.Detach(nil)
	}

	reply = h.encodeTraced(trace, req, err)
	charge.Set(wire.Length(reply))
	if !charge.IsEmpty() {
		release = charge.Release
	}
	return reply, release
}

// observeRPC reports the latency of a forwarded request to the pacer, so that a primary throttles its background work
// even if no client is connected to it directly. Batches are excluded, because rpc.Batch does not indicate whether the
// batch is itself background work.
func (h *Host) observeRPC(start time.Time, req rpc.Call, err error) {
	switch req := req.(type) {
	case *rpc.Read:
		h.pacer.observeRequest(readLatency, start, len(req.Result.Record.Value), err)
	case *rpc.Write:
		h.pacer.observeRequest(writeLatency, start, len(req.Op.Value), err)
	case *rpc.Steps:
		first := req.Steps[0]
		h.pacer.observeRequest(stepLatency, start, len(first.Operation.Op.Value), cmp.Or(err, first.Err))
	case *rpc.OptimisticReads:
		h.pacer.observeRequest(batchLatency, start, len(req.Reads[0].Value), err)
	}
}

func encodeResponse(req rpc.Call, err error) [][]byte {
	head, rest := rpc.EncodeResponse(req, err)
	return [][]byte{head, rest}
}

// logInvalid logs an invalid request from a peer. It logs at most once a minute, because the sender retries.
func (h *Host) logInvalid(from partition.NodeID, err error) {
	if h.invalidLog.Allow(struct{}{}, time.Minute) {
		h.cfg.Logger.Error("a peer sends invalid requests; check that its release is compatible with this node's", "from", from, "error", err)
	}
}

// ServeAtOnce is the fast path of Serve. It runs on the goroutine that reads the connection, which saves starting a
// goroutine for requests that need not block on the store:
//
//   - Reads of small values from an in-memory store, unless the key has a pending write or the partition has a
//     transaction intent. ServeAtOnce returns the reply.
//   - The validation round of an optimistic read, which checks that its keys are unchanged. ServeAtOnce returns the reply.
//   - Blind writes (which do not depend on the stored record) without a TTL, unless respond is nil. The reply is passed
//     to respond later, from any goroutine. respond runs under the core's lock and must not block.
//
// If taken is false, the request had no effect and the caller must pass it to Serve.
//
// In paired benchmarks with an in-memory store, a forwarded GET used 1.17x as much CPU without this fast path, and a PUT
// with three replicas 1.11x.
func (h *Host) ServeAtOnce(ctx context.Context, body []byte, respond func(reply [][]byte)) (reply []byte, taken bool) {
	routes := h.router.Routes()
	if !routes.Up {
		return nil, false
	}

	if write, ok := rpc.DecodeWrite(body); ok {
		if respond == nil {
			return nil, false
		}

		trace := &latency.Trace{Context: ctx}
		caller := rpc.NewCaller(trace)
		return nil, h.executor.writeAtOnce(caller, routes, &write.Op, func(completion replica.Completion) {
			h.pacer.wrote(opBytes(&write.Op))
			h.pacer.observeRequest(writeLatency, caller.Start, len(write.Op.Value), completion.Err)
			write.Outcome = completion.Outcome
			respond(h.encodeTraced(trace, write, completion.Err))
		})
	}

	if looks, ok := rpc.DecodeSecondLooks(body); ok {
		parts := encodeResponse(looks, h.executor.optimisticRead(routes, looks, nil))
		return append(parts[0], parts[1]...), true
	}

	req, ok := rpc.DecodeRead(body)
	if !ok || !h.cfg.Store.InMemory() {
		return nil, false
	}
	p := routes.PartitionOf(req.Key)
	if !h.executor.isClear(routes, p) {
		return nil, false
	}

	res, err := h.executor.tryRead(routes, p, req.Key, 0)
	if err != nil {
		return nil, false
	}
	defer res.Close()

	if err := res.LeaveOut(req.MaxBytes); err != nil {
		return nil, false
	}
	if 0 < res.Record.LeftOut && res.Record.LeftOut <= req.MaxBytes {
		return nil, false // the requested value is large, so Serve must reserve replyMemory for it
	}
	if len(res.Record.Value) > freeReplyBytes && wire.QueuedBytes(ctx) >= minShareBytes {
		return nil, false // replies from here are not charged, so they must not pile up
	}

	h.pacer.observe(readLatency, 0) // record zero latency: the read waited only for a CPU
	return rpc.EncodeReadResponse(&res), true
}
