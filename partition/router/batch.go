package router

import (
	"context"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// Batch carries out operations on different keys, all at the same time, and returns when each has its answer.
// The answers are the same as from Get or Write, but large values are left out. No answer keeps memory of the
// store.
func (r *Router) Batch(ctx context.Context, requests []*partition.Request) {
	t := r.newRetrier(ctx)
	at, err := t.routes()
	if err != nil {
		for _, q := range requests {
			q.Err = err
		}
		return
	}
	var running sync.WaitGroup
	space := new(rpc.Space)
	byPrimary := make(map[partition.NodeID][]*partition.Request)
	for _, q := range requests {
		if q.Err = at.checkLevel(&q.Op); q.Err != nil {
			continue
		}
		if len(q.Op.Value) > rpc.MaxBatchedValue {
			running.Go(func() { r.carryOut(t, q, space) })
			continue
		}
		primary := at.Table[at.Of(q.Op.Key)].Primary
		byPrimary[primary] = append(byPrimary[primary], q)
	}
	for _, all := range byPrimary {
		for together := range slices.Chunk(all, rpc.MaxBatchRequests) {
			running.Go(func() { r.attemptTogether(t, at, together, space) })
		}
	}
	running.Wait()
}

// carryOut carries out one operation of a batch by itself.
func (r *Router) carryOut(t retrier, q *partition.Request, space *rpc.Space) {
	if !q.Read {
		q.Outcome, _, q.Err = r.write(&t, q.Op)
		return
	}
	q.Result, q.Err = r.get(&t, q.Op.Key, rpc.MaxBatchedValue)
	space.Keep(&q.Result)
}

// attemptTogether makes one attempt at operations that have the same primary. Each operation that fails is
// then tried again alone.
func (r *Router) attemptTogether(t retrier, at *Routes, requests []*partition.Request, space *rpc.Space) {
	for _, q := range requests {
		if !q.Read {
			p := at.Of(q.Op.Key)
			w := writeAttempts{r: r, Write: rpc.Write{Op: q.Op}}
			w.prepare(at, p)
			q.Op = w.Op
		}
	}
	first := partition.Of(requests[0].Op.Key, len(at.Table))
	if err := r.ask(t.Caller, at, first, &rpc.Batch{Requests: requests}); err != nil {
		for _, q := range requests {
			q.Err = err
		}
	}
	var again sync.WaitGroup
	for _, q := range requests {
		if !q.Read {
			p := at.Of(q.Op.Key)
			at.learnFrom(p, &q.Outcome, q.Err)
		}
		if q.Err != nil {
			again.Go(func() { r.tryAgain(t, at, q, space) })
		}
	}
	again.Wait()
}

// tryAgain tries an operation again alone after an attempt that failed. t knows when the operation began.
func (r *Router) tryAgain(t retrier, at *Routes, q *partition.Request, space *rpc.Space) {
	p, err := at.Of(q.Op.Key), q.Err
	if q.Read {
		if q.Err = nil; t.again(at, p, err) {
			r.carryOut(t, q, space)
		} else {
			q.Err = t.failure(partition.ErrUnavailable)
		}
		return
	}
	w := writeAttempts{r: r, Write: rpc.Write{Op: q.Op}, resetAt: at.Table[p].LostAt()}
	if w.isFinal(err) || !t.again(at, p, err) {
		q.Err = w.failure(&t, err)
	} else {
		q.Outcome, _, q.Err = w.untilDone(&t)
	}
}
