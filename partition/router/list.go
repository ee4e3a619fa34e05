package router

import (
	"context"
	"errors"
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
	wanted, err := r.sharesOf(routes, &l)
	if err != nil {
		return partition.Page{}, err
	}
	var streams []*merge.Stream
	for {
		var missing []partition.ID
		var lastErr error
		for _, resp := range r.listFromPrimaries(retry.Caller, routes, &l, wanted) {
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
		wanted = shares{byPrimary: routes.byPrimary(missing), total: wanted.total}
	}
	page := merge.Page(&l, streams, nil, nil)
	page.Cluster = routes.Cluster
	return page, nil
}

// shares are the partitions to request from each primary.
type shares struct {
	byPrimary map[partition.NodeID][]partition.ID
	ledAt     partition.Version // as in rpc.List
	total     int               // partitions of the whole listing
}

// sharesOf returns the partitions that a listing covers. Unless the listing names some, it does no work for each.
func (r *Router) sharesOf(routes *Routes, l *partition.Listing) (shares, error) {
	partitions := l.Partitions
	if partitions == nil && !l.Own {
		all := shares{byPrimary: routes.led(), total: len(routes.Table)}
		if routes.Level >= partition.IndexLevel {
			all.ledAt = routes.Version
		}
		return all, nil
	}
	if partitions == nil {
		partitions = routes.LedBy(r.cfg.Self)
	}
	if err := routes.CheckPartitions(partitions...); err != nil {
		return shares{}, err
	}
	return shares{byPrimary: routes.byPrimary(partitions), total: len(partitions)}, nil
}

// listFromPrimaries fetches a page from each primary of the wanted partitions, in parallel.
func (r *Router) listFromPrimaries(caller rpc.Caller, routes *Routes, l *partition.Listing, wanted shares) []*rpc.List {
	responses := make([]*rpc.List, 0, len(wanted.byPrimary))
	var local *rpc.List
	var wg sync.WaitGroup
	for primary, partitions := range wanted.byPrimary {
		req := &rpc.List{Listing: shareOf(l, partitions, wanted.total), LedAt: wanted.ledAt}
		responses = append(responses, req)
		if primary == r.cfg.Self {
			local = req
		} else {
			wg.Go(func() { r.listFrom(caller, routes, req) })
		}
	}
	if local != nil { // in this goroutine, whose stack has grown already
		r.listFrom(caller, routes, local)
	}
	wg.Wait()
	return responses
}

// listFrom fetches one primary's page. If that fails, all its partitions count as refused.
func (r *Router) listFrom(caller rpc.Caller, routes *Routes, req *rpc.List) {
	err := r.call(caller, routes, req.Partitions[0], req)
	if req.LedAt != 0 && errors.Is(err, partition.ErrNotPrimary) { // it has another map, but may well lead them all
		req.LedAt = 0
		err = r.call(caller, routes, req.Partitions[0], req)
	}
	if err != nil {
		*req = rpc.List{Refused: req.Partitions, RefusedErr: err}
	}
}

// shareOf returns the request for the primary of some partitions, out of total. Keys are spread by hash, so a limit
// slightly above the primary's proportional share hardly ever leaves the page short. With a delimiter the limit is not
// divided, because every primary may have the same common prefixes.
func shareOf(l *partition.Listing, partitions []partition.ID, total int) partition.Listing {
	part := *l
	part.Partitions = partitions
	part.Bytes = l.Bytes*len(partitions)/total + 1<<10
	if l.Limit > 0 && len(l.Delimiter) == 0 {
		share := l.Limit * len(partitions) / total
		part.Limit = min(l.Limit, share+share/8+32)
	}
	return part
}
