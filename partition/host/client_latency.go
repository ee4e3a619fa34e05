package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admission"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/txn"
)

// Client requests pass through the Host on their way to the router, so that the pacer can measure their latency.

// Get is router.Router.Get.
func (h *Host) Get(ctx context.Context, key []byte, maxBytes int) (partition.Result, error) {
	start := time.Now()
	res, err := h.Router.Get(ctx, key, maxBytes)
	h.observe(readLatency, start, len(res.Record.Value), err)
	return res, err
}

// Write is router.Router.Write.
func (h *Host) Write(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	start := time.Now()
	out, info, err := h.Router.Write(ctx, op)
	h.observe(writeLatency, start, len(op.Value), err)
	return out, info, err
}

// Batch is router.Router.Batch. If the first request is a background request, it waits for the pacer first.
func (h *Host) Batch(ctx context.Context, requests []*partition.Request) {
	if len(requests) == 0 {
		return
	}
	caller := rpc.NewCaller(ctx)
	bytes := bytesOf(requests)
	if requests[0].Background {
		if err := h.paceBatch(caller); err != nil {
			for _, req := range requests {
				req.Err = err
			}
			return
		}
		h.pacer.charge(bytes)
		h.Router.Batch(ctx, requests)
		return
	}
	h.Router.Batch(ctx, requests)
	h.observe(batchLatency, caller.Start, bytes/len(requests), requests[0].Err)
}

// paceBatch waits for the pacer. A batch holds slots meanwhile, so it may be shed.
func (h *Host) paceBatch(caller rpc.Caller) error {
	ctx, endWait := admission.Waiting(caller.Client)
	defer endWait()
	pace(h.pacer, rpc.Caller{Client: ctx, Start: caller.Start}, h.cfg.Timeout)
	if errors.Is(context.Cause(ctx), admission.ErrShed) {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, admission.ErrShed)
	}
	return nil
}

// Transact is router.Router.Transact.
func (h *Host) Transact(ctx context.Context, req *txn.Request) (txn.Response, error) {
	start := time.Now()
	resp, err := h.Router.Transact(ctx, req)
	bytes := 0
	for i := range req.Lines {
		bytes += len(req.Lines[i].Op.Value)
	}
	h.observe(transactionLatency, start, bytes, err)
	return resp, err
}

// observeRPC reports the latency of a request that another node has taken. A primary must slow its background work
// down even if no client is connected to it. Batches do not count, since their RPC does not say if they are background
// work themselves.
func (h *Host) observeRPC(start time.Time, req rpc.Call, err error) {
	switch req := req.(type) {
	case *rpc.Read:
		h.observe(readLatency, start, len(req.Result.Record.Value), err)
	case *rpc.Write:
		h.observe(writeLatency, start, len(req.Op.Value), err)
	case *rpc.Steps:
		first := req.Steps[0]
		h.observe(stepLatency, start, len(first.Line.Op.Value), cmp.Or(err, first.Err))
	}
}

// observe reports a request's latency to the pacer. It skips failures and large values, whose latency says nothing
// about the load.
func (h *Host) observe(kind latencyKind, start time.Time, valueBytes int, err error) {
	if err == nil && valueBytes <= rpc.MaxBatchedValue {
		h.pacer.observe(kind, time.Since(start))
	}
}

// pace waits for the pacer on behalf of a request, for at most half the timeout, so that the caller does not time out.
func pace(p *pacer, caller rpc.Caller, timeout time.Duration) {
	ctx, cancel := caller.WithTimeout(timeout / 2)
	defer cancel()
	p.wait(ctx)
}

// pacePage waits for the pacer before a page of a snapshot. The request for a large value holds memory for it, on both
// nodes, so it does not wait: the request that has asked for that memory has just done so.
func pacePage(p *pacer, caller rpc.Caller, maxBytes int, timeout time.Duration) {
	if maxBytes <= rpc.SnapshotPageBytes {
		pace(p, caller, timeout)
	}
}

func bytesOf(requests []*partition.Request) (bytes int) {
	for _, req := range requests {
		bytes += opBytes(&req.Op)
	}
	return bytes
}

func opBytes(op *partition.Op) int { return len(op.Key) + len(op.Value) + recordOverhead }
