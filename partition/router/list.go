package router

import (
	"context"
	"slices"
	"sync"

	"pipelinedht/partition"
	"pipelinedht/partition/merge"
	"pipelinedht/partition/rpc"
)

// List returns one page of a listing. It queries all primaries in parallel and retries until every partition has
// responded, so a page never silently omits one. All errors wrap partition.ErrUnavailable.
func (r *Router) List(ctx context.Context, l partition.Listing) (partition.Page, error) {
	retry := r.newRetrier(ctx)
	routes, err := retry.routes()
	if err != nil {
		return partition.Page{}, err
	}
	l.Partitions, err = r.partitionsOf(routes, &l)
	if err != nil {
		return partition.Page{}, err
	}
	if len(l.Partitions) == 0 {
		return partition.Page{Cluster: routes.Cluster}, nil
	}
	var streams []*merge.Stream
	missing := l.Partitions
	for {
		var lastErr error
		responses := r.listFromPrimaries(&retry, routes, &l, missing)
		missing = nil
		for _, resp := range responses {
			if resp.RefusedErr != nil {
				lastErr = resp.RefusedErr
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
		routes, err = retry.routes()
		if err != nil {
			return partition.Page{}, err
		}
	}
	page := merge.Page(&l, streams, nil, nil)
	page.Cluster = routes.Cluster
	return page, nil
}

// partitionsOf returns the partitions that a listing covers.
func (r *Router) partitionsOf(routes *Routes, l *partition.Listing) (partitions []partition.ID, err error) {
	if l.Partitions != nil {
		return l.Partitions, routes.CheckPartitions(l.Partitions...)
	}
	for p := range partition.ID(len(routes.Table)) {
		if !l.Own || routes.Table[p].Primary == r.cfg.Self {
			partitions = append(partitions, p)
		}
	}
	return partitions, nil
}

// listFromPrimaries fetches a page from each primary of the wanted partitions, in parallel.
func (r *Router) listFromPrimaries(retry *retrier, routes *Routes, l *partition.Listing, wanted []partition.ID) []*rpc.List {
	var responses []*rpc.List
	var wg sync.WaitGroup
	for _, partitions := range routes.byPrimary(wanted) {
		req := &rpc.List{Listing: shareOf(l, partitions)}
		responses = append(responses, req)
		wg.Go(func() {
			if err := r.call(retry.Caller, routes, partitions[0], req); err != nil {
				*req = rpc.List{Refused: partitions, RefusedErr: err}
			}
		})
	}
	wg.Wait()
	return responses
}

// shareOf returns the request for the primary of some partitions. Keys are spread by hash, so a limit slightly
// above the primary's proportional share hardly ever leaves the page short. With a delimiter the limit is not
// divided, because every primary may have the same common prefixes.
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
