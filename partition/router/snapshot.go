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

// prefixLevel is the feature level from which on primaries know rpc.SnapshotPage.Prefix.
const prefixLevel partition.Level = 4

// SnapshotOf is Snapshot for the keys with a prefix.
func (r *Router) SnapshotOf(
	ctx context.Context, p partition.ID, prefix []byte, reserve func(bytes int) (release func(), err error), f func(partition.Page) error,
) error {
	q := rpc.SnapshotPage{Partition: p, MaxBytes: rpc.SnapshotPageBytes}
	if m := r.Map(); m != nil && m.Level >= prefixLevel {
		q.Prefix = prefix
	}
	isUnwanted := func(item partition.Listed) bool { return !bytes.HasPrefix(item.Key, prefix) } // below that level
	release := func() {}
	defer func() { release() }()
	for {
		cluster, err := r.readPiece(ctx, &q)
		if err != nil {
			return err
		}
		if q.Needs > 0 {
			if release, err = reserve(q.Needs); err != nil {
				return err
			}
			q.MaxBytes = q.Needs
			continue
		}
		if err := f(partition.Page{Items: slices.DeleteFunc(q.Items, isUnwanted), Cluster: cluster}); err != nil || q.View == 0 {
			return err
		}
		release()
		release, q.MaxBytes = func() {}, rpc.SnapshotPageBytes
	}
}

// readPiece asks the partition's primary for the next piece. Only the first request, which opens the view,
// can be repeated.
func (r *Router) readPiece(ctx context.Context, q *rpc.SnapshotPage) (partition.ClusterID, error) {
	t := r.newRetrier(ctx)
	for {
		at, err := t.routes()
		if err != nil {
			return 0, err
		}
		if err := at.Has(q.Partition); err != nil {
			return 0, err
		}
		answer := *q
		if err = r.ask(t.Caller, at, q.Partition, &answer); err == nil {
			*q = answer
			return at.Cluster, nil
		}
		if q.View != 0 || !t.again(at, q.Partition, err) {
			return 0, t.failure(partition.ErrUnavailable)
		}
	}
}
