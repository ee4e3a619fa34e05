package host

import (
	"fmt"

	"golang.org/x/sync/semaphore"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/storage"
)

// replyMemory is the memory for large values on their way to other nodes, and for large values that are
// renewed (Config.ReplyBytes).
type replyMemory struct {
	cfg  *Config
	free *semaphore.Weighted
}

var errManyReplies = fmt.Errorf("%w: the primary sends as many large values to other nodes as it can", partition.ErrUnavailable)

// take waits until so many bytes are free, and takes them. One value is always accepted, however large it is.
// The caller calls release for what was taken.
func (m *replyMemory) take(by rpc.Caller, bytes int) (taken int64, err error) {
	ctx, cancel := by.WithTimeout(m.cfg.Timeout)
	defer cancel()
	taken = min(int64(bytes), m.cfg.ReplyBytes)
	if m.free.Acquire(ctx, taken) != nil {
		return 0, errManyReplies
	}
	return taken, nil
}

func (m *replyMemory) release(taken int64) { m.free.Release(taken) }

// largestAnswer returns how much memory an answer may take. 0: too little to count.
func largestAnswer(q rpc.Call) (most int) {
	switch q := q.(type) {
	case *rpc.Read:
		most = q.MaxBytes
	case *rpc.SnapshotPage:
		most = q.MaxBytes
	}
	if most <= storage.SegmentBytes {
		return 0
	}
	return most
}
