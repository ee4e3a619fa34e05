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
	t := r.newRetrier(ctx)
	at, err := t.routes()
	if err != nil {
		return partition.Page{}, err
	}
	if l.Partitions, err = r.partitionsOf(at, &l); err != nil {
		return partition.Page{}, err
	}
	if len(l.Partitions) == 0 {
		return partition.Page{Cluster: at.Cluster}, nil
	}
	var streams []*merge.Stream
	for missing := l.Partitions; ; {
		var last error
		answers := r.askPrimaries(&t, at, &l, missing)
		missing = nil
		for _, a := range answers {
			if a.Why != nil {
				last = a.Why
			}
			missing = append(missing, a.Refused...)
			streams = append(streams, &merge.Stream{Items: a.Page.Items, After: a.Page.Next, Done: a.Page.Next == nil})
		}
		if len(missing) == 0 {
			break
		}
		slices.Sort(missing)
		if !t.again(at, missing[0], last) {
			return partition.Page{}, t.failure(partition.ErrUnavailable)
		}
		if at, err = t.routes(); err != nil {
			return partition.Page{}, err
		}
	}
	page := merge.Page(&l, streams, nil, nil)
	page.Cluster = at.Cluster
	return page, nil
}

// partitionsOf returns the partitions that a listing is about.
func (r *Router) partitionsOf(at *Routes, l *partition.Listing) (partitions []partition.ID, err error) {
	if l.Partitions != nil {
		return l.Partitions, at.Has(l.Partitions...)
	}
	for p := range partition.ID(len(at.Table)) {
		if !l.Own || at.Table[p].Primary == r.cfg.Self {
			partitions = append(partitions, p)
		}
	}
	return partitions, nil
}

// askPrimaries asks the primaries of these partitions for a page, all at the same time.
func (r *Router) askPrimaries(t *retrier, at *Routes, l *partition.Listing, wanted []partition.ID) []*rpc.List {
	var answers []*rpc.List
	var wg sync.WaitGroup
	for _, partitions := range at.byPrimary(wanted) {
		q := &rpc.List{Listing: shareOf(l, partitions)}
		answers = append(answers, q)
		wg.Go(func() {
			if err := r.ask(t.Caller, at, partitions[0], q); err != nil {
				*q = rpc.List{Refused: partitions, Why: err}
			}
		})
	}
	wg.Wait()
	return answers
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
