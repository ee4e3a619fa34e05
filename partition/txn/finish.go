package txn

import "errors"

// Finish ends an attempt whose coordinator has given it up, or does not respond (orphaned). It aborts the attempt
// unless that has been decided, and resolves its intents on keys accordingly. It tries once, and is safe at any time,
// also while the coordinator is still at work.
func Finish(c Sender, a Attempt, keys [][]byte, orphaned bool) (committed bool, err error) {
	abort := abortStep(a)
	c.Send(abort)
	if abort.Err != nil {
		return false, abort.Err
	}

	r := &abort.Reply.Receipt
	committed = abort.Reply.Status == Found && r.Attempt == a.ID && r.Committed
	steps := make([]*Step, len(keys))
	for i, key := range keys {
		steps[i] = resolveStep(c, a, key, committed)
		steps[i].Orphaned = orphaned
		if committed {
			steps[i].DecidedAt = r.DecidedAt
		}
	}

	c.Send(steps...)
	for _, s := range steps {
		err = errors.Join(err, s.Err)
	}
	return committed, err
}
