package router

import (
	"bytes"
	"context"
	"errors"
	"math"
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
	page, isShort, err := r.listPage(&retry, &l, len(l.Delimiter) == 0) // every primary may have the same common prefixes
	if isShort {
		page, _, err = r.listPage(&retry, &l, false)
	}
	return page, err
}

// listPage merges a page from those of the primaries. With divide, each gets only its share of the limit. isShort then
// reports that the page is not full, because one of them had more keys than that.
func (r *Router) listPage(retry *retrier, l *partition.Listing, divide bool) (page partition.Page, isShort bool, err error) {
	routes, err := retry.routes()
	if err != nil {
		return page, false, err
	}
	wanted, err := r.sharesOf(routes, l)
	if err != nil {
		return page, false, err
	}

	l.KeysOnly = l.KeysOnly && routes.Level >= partition.IndexLevel
	var limitedAt [][]byte // where responses have ended at a divided limit
	var streams []*merge.Stream
	for {
		var missing []partition.ID
		var lastErr error
		for _, resp := range r.listFromPrimaries(retry.Caller, routes, l, wanted, divide) {
			if resp.RefusedErr != nil {
				lastErr = resp.RefusedErr
			}
			if resp.Limit < l.Limit && len(resp.Page.Items) == resp.Limit && resp.Page.Next != nil {
				limitedAt = append(limitedAt, resp.Page.Next)
			}
			missing = append(missing, resp.Refused...)
			streams = append(streams, &merge.Stream{Items: resp.Page.Items, After: resp.Page.Next, Done: resp.Page.Next == nil})
		}
		if len(missing) == 0 {
			break
		}

		slices.Sort(missing)
		if !retry.shouldRetry(routes, missing[0], lastErr) {
			return page, false, retry.finalError(partition.ErrUnavailable)
		}
		routes, err = retry.routes()
		if err != nil {
			return page, false, err
		}
		wanted = shares{byPrimary: routes.byPrimary(missing), total: wanted.total}
	}

	page = merge.Page(l, streams, nil, nil)
	page.Cluster = routes.Cluster
	endsAtShare := slices.ContainsFunc(limitedAt, func(key []byte) bool { return bytes.Equal(key, page.Next) })
	return page, endsAtShare && len(page.Items) < l.Limit, nil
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
		return shares{byPrimary: routes.led(), ledAt: routes.ledAt(), total: len(routes.Table)}, nil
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
func (r *Router) listFromPrimaries(caller rpc.Caller, routes *Routes, l *partition.Listing, wanted shares, divide bool) []*rpc.List {
	responses := make([]*rpc.List, 0, len(wanted.byPrimary))
	var local *rpc.List
	var wg sync.WaitGroup
	for primary, partitions := range wanted.byPrimary {
		req := &rpc.List{Listing: shareOf(l, partitions, wanted.total, divide), LedAt: wanted.ledAt}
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

// shareOf returns the request for the primary of some partitions, out of total. Keys are spread by hash, so its part of
// a page is binomial. A divided limit is three standard deviations above the mean, which fails once in a thousand times.
func shareOf(l *partition.Listing, partitions []partition.ID, total int, divide bool) partition.Listing {
	part := *l
	part.Partitions = partitions
	part.Bytes = l.Bytes*len(partitions)/total + 1<<10
	if divide && l.Limit > 0 {
		fraction := float64(len(partitions)) / float64(total)
		mean := float64(l.Limit) * fraction
		deviation := math.Sqrt(mean * (1 - fraction))
		part.Limit = min(l.Limit, int(mean+3*deviation)+2)
	}
	return part
}
