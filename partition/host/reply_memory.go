package host

import (
	"fmt"
	"time"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
)

// replyMemory is the memory for large values on their way to other nodes, and for large values that are
// renewed (Config.ReplyBytes).
type replyMemory struct {
	limit   int64         // Config.ReplyBytes
	timeout time.Duration // Config.Timeout
	free    *semaphore.Weighted
}

var errReplyMemoryFull = fmt.Errorf("%w: the primary sends as many large values to other nodes as it can", partition.ErrUnavailable)

// reserve waits until so many bytes are free, and takes them. One value is always accepted, however large it is.
// The caller calls release for what was taken.
func (m *replyMemory) reserve(caller rpc.Caller, bytes int) (taken int64, err error) {
	ctx, cancel := caller.WithTimeout(m.timeout)
	defer cancel()
	taken = min(int64(bytes), m.limit)
	if m.free.Acquire(ctx, taken) != nil {
		return 0, errReplyMemoryFull
	}
	return taken, nil
}

func (m *replyMemory) release(taken int64) { m.free.Release(taken) }

// maxResponseBytes returns how much memory an answer may take. 0: too little to count.
func maxResponseBytes(req rpc.Call) (maxBytes int) {
	switch req := req.(type) {
	case *rpc.Read:
		maxBytes = req.MaxBytes
	case *rpc.SnapshotPage:
		maxBytes = req.MaxBytes
	}
	if maxBytes <= storage.SegmentBytes {
		return 0
	}
	return maxBytes
}
