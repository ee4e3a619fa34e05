package router

import (
	"context"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/rpc"
)

// List returns one page of a listing. It asks all primaries at the same time, and tries until each partition
// has answered or the time is up. So no partition is ever left out. The errors are partition.ErrUnavailable.
func (r *Router) List(ctx context.Context, l partition.Listing) (partition.Page, error) {
	retry := r.newRetrier(ctx)
	routes, err := retry.routes()
	if err != nil {
		return partition.Page{}, err
	}
	if l.Partitions, err = r.partitionsOf(routes, &l); err != nil {
		return partition.Page{}, err
	}
	if len(l.Partitions) == 0 {
		return partition.Page{Cluster: routes.Cluster}, nil
	}
	var streams []*merge.Stream
	for missing := l.Partitions; ; {
		var lastErr error
		responses := r.listFromPrimaries(&retry, routes, &l, missing)
		missing = nil
		for _, resp := range responses {
			if resp.Why != nil {
				lastErr = resp.Why
			}
			missing = append(missing, resp.Refused...)
			streams = append(streams, &merge.Stream{Items: resp.Page.Items, After: resp.Page.Next, Done: resp.Page.Next == nil})
		}
		if len(missing) == 0 {
			break
		}
		slices.Sort(missing)
		if !retry.shouldRetry(routes, missing[0], lastErr) {
			return partition.Page{}, retry.finalError(partition.ErrUnavailable)
		}
		if routes, err = retry.routes(); err != nil {
			return partition.Page{}, err
		}
	}
	page := merge.Page(&l, streams, nil, nil)
	page.Cluster = routes.Cluster
	return page, nil
}

// partitionsOf returns the partitions that a listing is about.
func (r *Router) partitionsOf(routes *Routes, l *partition.Listing) (partitions []partition.ID, err error) {
	if l.Partitions != nil {
		return l.Partitions, routes.Has(l.Partitions...)
	}
	for p := range partition.ID(len(routes.Table)) {
		if !l.Own || routes.Table[p].Primary == r.cfg.Self {
			partitions = append(partitions, p)
		}
	}
	return partitions, nil
}

// listFromPrimaries asks the primaries of these partitions for a page, all at the same time.
func (r *Router) listFromPrimaries(retry *retrier, routes *Routes, l *partition.Listing, wanted []partition.ID) []*rpc.List {
	var responses []*rpc.List
	var wg sync.WaitGroup
	for _, partitions := range routes.byPrimary(wanted) {
		req := &rpc.List{Listing: shareOf(l, partitions)}
		responses = append(responses, req)
		wg.Go(func() {
			if err := r.call(retry.Caller, routes, partitions[0], req); err != nil {
				*req = rpc.List{Refused: partitions, Why: err}
			}
		})
	}
	wg.Wait()
	return responses
}

// shareOf returns the part of a listing that the primary of some partitions is asked for. Keys are spread by
// chance. So the limit is a little higher than the primary's share, and a page is hardly ever short. Common
// prefixes are not spread, because all primaries have them.
func shareOf(l *partition.Listing, partitions []partition.ID) partition.Listing {
	part := *l
	part.Partitions = partitions
	part.Bytes = l.Bytes*len(partitions)/len(l.Partitions) + 1<<10
	if l.Limit > 0 && len(l.Delimiter) == 0 {
		share := l.Limit * len(partitions) / len(l.Partitions)
		part.Limit = min(l.Limit, share+share/8+32)
	}
	return part
}
