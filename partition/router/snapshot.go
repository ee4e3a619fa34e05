package router

import (
	"bytes"
	"context"
	"slices"

	"pipelinedht/partition"
	"pipelinedht/partition/rpc"
)

// Snapshot calls f with all records that a partition had at one moment, in byte order, some at a time, and at
// least once. f may take up to a minute. Before Snapshot reads a large value, it calls reserve to take memory
// for it, and later release to give the memory back.
//
// An error that wraps partition.ErrUnavailable: f has not received all records.
func (r *Router) Snapshot(
	ctx context.Context, p partition.ID, reserve func(bytes int) (release func(), err error), f func(partition.Page) error,
) error {
	return r.SnapshotOf(ctx, p, nil, reserve, f)
}

// snapshotPrefixLevel is the feature level from which on primaries know rpc.SnapshotPage.Prefix.
const snapshotPrefixLevel partition.Level = 4

// SnapshotOf is Snapshot for the keys with a prefix.
func (r *Router) SnapshotOf(
	ctx context.Context, p partition.ID, prefix []byte, reserve func(bytes int) (release func(), err error), f func(partition.Page) error,
) error {
	req := rpc.SnapshotPage{Partition: p, MaxBytes: rpc.SnapshotPageBytes}
	if m := r.Map(); m != nil && m.Level >= snapshotPrefixLevel {
		req.Prefix = prefix
	}
	isUnwanted := func(item partition.Listed) bool { return !bytes.HasPrefix(item.Key, prefix) } // below that level
	release := func() {}
	defer func() { release() }()
	for {
		cluster, err := r.readSnapshotPage(ctx, &req)
		if err != nil {
			return err
		}
		if req.Needs > 0 {
			if release, err = reserve(req.Needs); err != nil {
				return err
			}
			req.MaxBytes = req.Needs
			continue
		}
		if err := f(partition.Page{Items: slices.DeleteFunc(req.Items, isUnwanted), Cluster: cluster}); err != nil || req.View == 0 {
			return err
		}
		release()
		release, req.MaxBytes = func() {}, rpc.SnapshotPageBytes
	}
}

// readSnapshotPage asks the partition's primary for the next piece. Only the first request, which opens the view,
// can be repeated.
func (r *Router) readSnapshotPage(ctx context.Context, req *rpc.SnapshotPage) (partition.ClusterID, error) {
	retry := r.newRetrier(ctx)
	for {
		routes, err := retry.routes()
		if err != nil {
			return 0, err
		}
		if err := routes.Has(req.Partition); err != nil {
			return 0, err
		}
		resp := *req
		if err = r.call(retry.Caller, routes, req.Partition, &resp); err == nil {
			*req = resp
			return routes.Cluster, nil
		}
		if req.View != 0 || !retry.shouldRetry(routes, req.Partition, err) {
			return 0, retry.finalError(partition.ErrUnavailable)
		}
	}
}
