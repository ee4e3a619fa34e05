package host

import (
	"fmt"
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
)

// replyMemory limits the memory for large values that are being sent to other nodes or renewed.
type replyMemory struct {
	limit   int64         // in bytes
	timeout time.Duration // longest wait for memory, from the start of the request
	free    *semaphore.Weighted
}

var errReplyMemoryFull = fmt.Errorf("%w: the primary has reached its memory limit for sending large values to other nodes", partition.ErrUnavailable)

// reserve waits until the given number of bytes is free, and returns the amount to pass to release. A value larger than
// the limit reserves the whole limit, so that it can proceed alone.
func (m *replyMemory) reserve(caller rpc.Caller, bytes int) (reserved int64, err error) {
	ctx, cancel := caller.WithTimeout(m.timeout)
	defer cancel()
	reserved = min(int64(bytes), m.limit)
	if m.free.Acquire(ctx, reserved) != nil {
		return 0, errReplyMemoryFull
	}
	return reserved, nil
}

func (m *replyMemory) release(reserved int64) { m.free.Release(reserved) }

// maxResponseBytes returns how much memory the response to req may take, or 0 if it is too little to count.
func maxResponseBytes(req rpc.Call) (maxBytes int) {
	switch req := req.(type) {
	case *rpc.Read:
		maxBytes = req.MaxBytes
	case *rpc.CutPage:
		maxBytes = req.MaxBytes
	case *rpc.SnapshotPage:
		maxBytes = req.MaxBytes
	}

	if maxBytes <= storage.SegmentBytes {
		return 0
	}
	return maxBytes
}
