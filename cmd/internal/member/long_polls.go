package member

import (
	"context"
	"errors"
	"fmt"

	"pipelinedht/partition"
)

// longPoll is a wait for a key, which has no timeout of its own.
type longPoll struct {
	key    []byte
	cancel context.CancelCauseFunc
}

// Await serves a long poll on a key, and fails it if a quorum loss makes the key's partition unavailable. A primary
// that is cut off never learns that it was deposed, so its waiters would miss the changes that its successor makes.
func (mb *Member) Await(ctx context.Context, w *partition.Wait) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	poll := &longPoll{key: w.Key, cancel: cancel}
	mb.Quorum.longPolls.Store(poll, nil)
	defer mb.Quorum.longPolls.Delete(poll)

	err := mb.Host().Await(ctx, w)
	cause := context.Cause(ctx)
	if err != nil && errors.Is(cause, partition.ErrNodesMissing) {
		return fmt.Errorf("%w: %w", partition.ErrUnavailable, cause)
	}
	return err
}

// endUnservedLongPolls fails the long polls whose partitions are unavailable because of a quorum loss. The other long
// polls keep their places in their queues. It runs each time a check of the peers confirms the loss.
func (q *Quorum) endUnservedLongPolls(l *quorumLoss) {
	m := q.raft.Map()
	if m == nil {
		return
	}
	for key := range q.longPolls.Range {
		poll := key.(*longPoll)
		if isUnserved(m, l, &m.Rows[partition.Of(poll.key, len(m.Rows))], q.self.ID) {
			poll.cancel(l.err)
		}
	}
}
