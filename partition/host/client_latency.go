package host

import (
	"context"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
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
	caller, bytes := rpc.NewCaller(ctx), bytesOf(requests)
	if requests[0].Background {
		pace(h.pacer, caller, h.cfg.Timeout)
		h.pacer.charge(bytes)
		h.Router.Batch(ctx, requests)
		return
	}
	h.Router.Batch(ctx, requests)
	h.observe(batchLatency, caller.Start, bytes/len(requests), requests[0].Err)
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

func bytesOf(requests []*partition.Request) (bytes int) {
	for _, req := range requests {
		bytes += opBytes(&req.Op)
	}
	return bytes
}

func opBytes(op *partition.Op) int { return len(op.Key) + len(op.Value) + recordOverhead }
