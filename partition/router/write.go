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
	t := r.newRetrier(ctx)
	return r.write(&t, op)
}

func (r *Router) write(t *retrier, op partition.Op) (partition.Outcome, partition.Info, error) {
	w := writeAttempts{r: r, Write: rpc.Write{Op: op}}
	return w.untilDone(t)
}

// WriteNow is Write, but fails at once if no primary can carry the operation out now. The router must have
// a map. That is always so, because only copies call WriteNow, and they exist only after the first map.
func (r *Router) WriteNow(ctx context.Context, op partition.Op) error {
	at, w, by := r.routes.Load(), writeAttempts{r: r, Write: rpc.Write{Op: op}}, rpc.NewCaller(ctx)
	for {
		err := w.attempt(by, at, at.Of(op.Key))
		if err == nil || w.isFinal(err) || !errors.Is(err, partition.ErrOldID) {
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
	maybeDone bool              // an attempt may have been carried out
	resetAt   partition.Version // of the partition when Op.MadeAfter was set
}

// untilDone makes attempts until the outcome is known or the time is up.
func (w *writeAttempts) untilDone(t *retrier) (partition.Outcome, partition.Info, error) {
	for {
		at, err := t.routes()
		if err != nil {
			return partition.Outcome{}, partition.Info{}, w.failure(t, err)
		}
		p := at.Of(w.Op.Key)
		info := at.info(p)
		if err = at.checkLevel(&w.Op); err != nil {
			return partition.Outcome{}, info, err
		}
		if err = w.attempt(t.Caller, at, p); err == nil {
			info.ServedBy = at.primaryName(p)
			return w.Outcome, info, nil
		}
		if w.isFinal(err) || !t.again(at, p, err) {
			return partition.Outcome{}, info, w.failure(t, err)
		}
	}
}

// attempt sends the write to its primary once.
func (w *writeAttempts) attempt(by rpc.Caller, at *Routes, p partition.ID) error {
	w.prepare(at, p)
	err := w.r.ask(by, at, p, &w.Write)
	at.learnFrom(p, &w.Outcome, err)
	return err
}

// prepare sets the fields of the operation for the next attempt.
func (w *writeAttempts) prepare(at *Routes, p partition.ID) {
	op, row := &w.Op, &at.Table[p]
	op.Term = row.Term
	op.Attempt++
	if op.ID == (partition.OpID{}) {
		op.ID = partition.OpID{
			Node: w.r.cfg.Self, Incarnation: w.r.cfg.Incarnation, Counter: w.r.operations.Add(1),
		}
	}
	switch {
	case !w.maybeDone:
		op.Attempt, op.MadeAfter, w.resetAt = 1, at.commits[p].get(row.LostAt()), row.LostAt()
	case w.resetAt != row.LostAt(): // the partition's log has gone back, so the old sequence has no meaning
		op.MadeAfter, w.resetAt = 0, row.LostAt()
	}
}

// isFinal notes how an attempt failed, and reports whether there must be no other attempt.
func (w *writeAttempts) isFinal(err error) bool {
	if !didNothing(err) {
		w.maybeDone = true
	}
	switch {
	case errors.Is(err, partition.ErrOldID) && !w.maybeDone:
		w.Op.ID = partition.OpID{} // with a new ID the write can use the commit sequence of the refusal
		return false
	case errors.Is(err, partition.ErrNoSpace):
		return !w.maybeDone
	}
	return errors.Is(err, partition.ErrOldID)
}

// failure returns the error of a write that is given up.
func (w *writeAttempts) failure(t *retrier, last error) error {
	t.last = last
	if w.maybeDone {
		return t.failure(partition.ErrUnknown)
	}
	return t.failure(partition.ErrUnavailable)
}

// didNothing reports whether an attempt that ended with err surely took no effect and will take none.
func didNothing(err error) bool {
	return !errors.Is(err, partition.ErrUnknown) &&
		(errors.Is(err, wire.ErrNotSent) || errors.Is(err, partition.ErrNotPrimary) ||
			errors.Is(err, partition.ErrUnavailable) || errors.Is(err, partition.ErrOldID))
}
