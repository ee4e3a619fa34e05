package txn

import "errors"

// Finish completes an attempt whose coordinator has abandoned it or, if orphaned is set, does not respond. It aborts
// the attempt unless it is already decided, and resolves the intents on keys accordingly. Finish does not retry. It is
// safe to call even while the coordinator is still running.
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
