package router

import (
	"context"
	"errors"
	"sync"

	"golang.org/x/sync/errgroup"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// Count counts the keys of a listing. It uses Partitions, Prefix and After. All primaries count at the same
// time, in steps, and add gets the result of each step, one call at a time. Config.Timeout limits each step, and
// only ctx limits the whole count.
//
// Errors: errors.ErrUnsupported, the cluster has nodes that cannot count; partition.ErrUnavailable; that of add.
func (r *Router) Count(ctx context.Context, l partition.Listing, add func(keys int) error) error {
	t := r.newRetrier(ctx)
	at, err := t.routes()
	if err != nil {
		return err
	}
	if at.Level < rpc.CountLevel {
		return errors.ErrUnsupported
	}
	wanted, err := r.partitionsOf(at, &l)
	if err != nil {
		return err
	}
	var adding sync.Mutex
	shares, ctx := errgroup.WithContext(ctx)
	for _, partitions := range at.byPrimary(wanted) {
		shares.Go(func() error {
			for q := (rpc.Count{Partitions: partitions, Prefix: l.Prefix, After: l.After}); len(q.Partitions) > 0; {
				answer, err := r.countStep(ctx, q)
				if err == nil {
					adding.Lock()
					err = add(answer.Keys)
					adding.Unlock()
				}
				if err != nil {
					return err
				}
				q.Partitions, q.Resume = q.Partitions[answer.Finished:], answer.Resume
			}
			return nil
		})
	}
	return shares.Wait()
}

// countStep asks the present primary of the first partition. So a count goes on at the key where it was if
// partitions move.
func (r *Router) countStep(ctx context.Context, q rpc.Count) (rpc.Count, error) {
	t := r.newRetrier(ctx)
	for ctx.Err() == nil {
		at, err := t.routes()
		if err != nil {
			return q, err
		}
		answer := q
		if err = r.ask(t.Caller, at, q.Partitions[0], &answer); err == nil {
			return answer, nil
		}
		if !t.again(at, q.Partitions[0], err) {
			break
		}
	}
	return q, t.failure(partition.ErrUnavailable)
}
