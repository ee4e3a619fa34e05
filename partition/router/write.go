package router

import (
	"context"
	"errors"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
	"pipelinedht/partition/wire"
)

// Write carries out an operation exactly once, whichever node is its key's primary. It tries until the
// outcome is known or the time is up (Config.Timeout, or ctx). It sets the operation's ID, Attempt, MadeAfter
// and Term itself. Key and Value belong to the Router from then on. Errors:
//
//   - partition.ErrUnavailable: nothing took effect, and nothing will.
//   - partition.ErrNoSpace: the same, and it makes no sense to try again soon.
//   - partition.ErrUnknown: the operation may have taken effect, or may do so later.
func (r *Router) Write(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	retry := r.newRetrier(ctx)
	return r.write(&retry, op)
}

func (r *Router) write(retry *retrier, op partition.Op) (partition.Outcome, partition.Info, error) {
	w := writeAttempts{r: r, Write: rpc.Write{Op: op}}
	return w.run(retry)
}

// WriteNow is Write, but fails at once if no primary can carry the operation out now. The router must have
// a map. That is always so, because only copies call WriteNow, and they exist only after the first map.
func (r *Router) WriteNow(ctx context.Context, op partition.Op) error {
	routes, w, caller := r.routes.Load(), writeAttempts{r: r, Write: rpc.Write{Op: op}}, rpc.NewCaller(ctx)
	for {
		err := w.attempt(caller, routes, routes.Of(op.Key))
		if err == nil || w.recordFailure(err) || !errors.Is(err, partition.ErrOldID) {
			return err
		}
	}
}

// writeAttempts is one write with all its attempts.
//
// The write must happen at most once, however often it is sent. An attempt can end in three ways:
//
//   - an outcome;
//   - an error that says that nothing took effect, such as partition.ErrNotPrimary. Then the write can be
//     sent again as if for the first time;
//   - any other error, such as a broken connection. The write may have been carried out, so it keeps its ID
//     from then on. A primary that still has the ID in its log answers with the first outcome. If the log
//     does not reach back far enough, the primary cannot know (see knownCommit). Then it refuses with
//     partition.ErrOldID, and the outcome stays unknown.
type writeAttempts struct {
	rpc.Write
	r         *Router
	ambiguous bool              // an attempt may have been carried out
	resetAt   partition.Version // of the partition when Op.MadeAfter was set
}

// run makes attempts until the outcome is known or the time is up.
func (w *writeAttempts) run(retry *retrier) (partition.Outcome, partition.Info, error) {
	for {
		routes, err := retry.routes()
		if err != nil {
			return partition.Outcome{}, partition.Info{}, w.finalError(retry, err)
		}
		p := routes.Of(w.Op.Key)
		info := routes.info(p)
		if err = routes.checkLevel(&w.Op); err != nil {
			return partition.Outcome{}, info, err
		}
		if err = w.attempt(retry.Caller, routes, p); err == nil {
			info.ServedBy = routes.primaryName(p)
			return w.Outcome, info, nil
		}
		if w.recordFailure(err) || !retry.shouldRetry(routes, p, err) {
			return partition.Outcome{}, info, w.finalError(retry, err)
		}
	}
}

// attempt sends the write to its primary once.
func (w *writeAttempts) attempt(caller rpc.Caller, routes *Routes, p partition.ID) error {
	w.prepare(routes, p)
	err := w.r.call(caller, routes, p, &w.Write)
	routes.learnFrom(p, &w.Outcome, err)
	return err
}

// prepare sets the fields of the operation for the next attempt.
func (w *writeAttempts) prepare(routes *Routes, p partition.ID) {
	op, row := &w.Op, &routes.Table[p]
	op.Term = row.Term
	op.Attempt++
	if op.ID == (partition.OpID{}) {
		op.ID = partition.OpID{
			Node: w.r.cfg.Self, Incarnation: w.r.cfg.Incarnation, Counter: w.r.lastOpID.Add(1),
		}
	}
	switch {
	case !w.ambiguous:
		op.Attempt, op.MadeAfter, w.resetAt = 1, routes.commits[p].get(row.LostAt()), row.LostAt()
	case w.resetAt != row.LostAt(): // the partition's log has gone back, so the old sequence has no meaning
		op.MadeAfter, w.resetAt = 0, row.LostAt()
	}
}

// recordFailure notes how an attempt failed, and reports whether there must be no other attempt.
func (w *writeAttempts) recordFailure(err error) bool {
	if !hadNoEffect(err) {
		w.ambiguous = true
	}
	switch {
	case errors.Is(err, partition.ErrOldID) && !w.ambiguous:
		w.Op.ID = partition.OpID{} // with a new ID the write can use the commit sequence of the refusal
		return false
	case errors.Is(err, partition.ErrNoSpace):
		return !w.ambiguous
	}
	return errors.Is(err, partition.ErrOldID)
}

// finalError returns the error of a write that is given up.
func (w *writeAttempts) finalError(retry *retrier, last error) error {
	retry.lastErr = last
	if w.ambiguous {
		return retry.finalError(partition.ErrUnknown)
	}
	return retry.finalError(partition.ErrUnavailable)
}

// hadNoEffect reports whether an attempt that ended with err surely took no effect and will take none.
func hadNoEffect(err error) bool {
	return !errors.Is(err, partition.ErrUnknown) &&
		(errors.Is(err, wire.ErrNotSent) || errors.Is(err, partition.ErrNotPrimary) ||
			errors.Is(err, partition.ErrUnavailable) || errors.Is(err, partition.ErrOldID))
}
