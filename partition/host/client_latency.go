package host

import (
	"context"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// The requests of clients pass through the Host on their way to the router, so that the pacer learns their
// latency.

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

// Batch is router.Router.Batch. A batch that begins with a background request waits for the pacer first.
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

// observe tells the pacer the latency of a request. That of a failure or of a large value says nothing about
// the load.
func (h *Host) observe(kind latencyKind, start time.Time, valueBytes int, err error) {
	if err == nil && valueBytes <= rpc.MaxBatchedValue {
		h.pacer.observe(kind, time.Since(start))
	}
}

// pace waits for the pacer on behalf of a request. It waits for half of the timeout at most, because whoever
// has asked would take a longer silence for a failure.
func pace(p *pacer, caller rpc.Caller, timeout time.Duration) {
	ctx, cancel := caller.WithTimeout(timeout / 2)
	defer cancel()
	p.wait(ctx)
}

// bytesOf returns the bytes of the keys and values in requests.
func bytesOf(requests []*partition.Request) (bytes int) {
	for _, req := range requests {
		bytes += opBytes(&req.Op)
	}
	return bytes
}

func opBytes(op *partition.Op) int { return len(op.Key) + len(op.Value) + recordOverhead }
