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
	retry := r.newRetrier(ctx)
	routes, err := retry.routes()
	if err != nil {
		return err
	}
	if routes.Level < rpc.CountLevel {
		return errors.ErrUnsupported
	}
	wanted, err := r.partitionsOf(routes, &l)
	if err != nil {
		return err
	}
	var addMu sync.Mutex
	group, ctx := errgroup.WithContext(ctx)
	for _, partitions := range routes.byPrimary(wanted) {
		group.Go(func() error {
			for req := (rpc.Count{Partitions: partitions, Prefix: l.Prefix, After: l.After}); len(req.Partitions) > 0; {
				resp, err := r.countStep(ctx, req)
				if err == nil {
					addMu.Lock()
					err = add(resp.Keys)
					addMu.Unlock()
				}
				if err != nil {
					return err
				}
				req.Partitions, req.Resume = req.Partitions[resp.Finished:], resp.Resume
			}
			return nil
		})
	}
	return group.Wait()
}

// countStep asks the present primary of the first partition. So a count goes on at the key where it was if
// partitions move.
func (r *Router) countStep(ctx context.Context, req rpc.Count) (rpc.Count, error) {
	retry := r.newRetrier(ctx)
	for ctx.Err() == nil {
		routes, err := retry.routes()
		if err != nil {
			return req, err
		}
		resp := req
		if err = r.call(retry.Caller, routes, req.Partitions[0], &resp); err == nil {
			return resp, nil
		}
		if !retry.shouldRetry(routes, req.Partitions[0], err) {
			break
		}
	}
	return req, retry.finalError(partition.ErrUnavailable)
}
