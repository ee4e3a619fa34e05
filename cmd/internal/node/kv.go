package node

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/internal/importer"
	"pipelinedht/cmd/internal/member"
	"pipelinedht/partition"
	"pipelinedht/partition/kv"
)

// table carries out requests for keys, for kv.Table. They go to the node's current membership. If the
// node still has to import a key into the cluster, it does that first.
type table struct {
	gate          *gate
	importer      func() *importer.Importer   // returns nil if nothing is left to import
	refusalReason func(*member.Member) string // why clients are not let in; "" if they are
	awaitHold     func(context.Context) error // waits while a node that has started empty listens for its cluster
}

// The service layer finds the optional operations by type assertion, so a missing one would go unnoticed.
var _ interface {
	kv.Table
	kv.KeyCounter
	kv.PrefixSnapshotter
} = (*table)(nil)

func (t *table) Get(ctx context.Context, key []byte, maxBytes int) (partition.Result, error) {
	mbr, err := t.enter(ctx, key)
	if err != nil {
		return partition.Result{}, err
	}
	defer t.gate.leave()
	return mbr.Host().Get(ctx, key, maxBytes)
}

func (t *table) Write(ctx context.Context, op partition.Op) (partition.Outcome, partition.Info, error) {
	mbr, err := t.enter(ctx, op.Key)
	if err != nil {
		return partition.Outcome{}, partition.Info{}, err
	}
	defer t.gate.leave()
	return mbr.Host().Write(ctx, op)
}

// Batch carries out operations on different keys, for kv.Table. If this node still has to import any of
// the keys into the cluster, it does that first.
func (t *table) Batch(ctx context.Context, requests []*partition.Request) {
	mbr, err := t.enter(ctx, nil)
	if err == nil {
		defer t.gate.leave()
		if imports := t.importer(); imports != nil {
			group, ctx := errgroup.WithContext(ctx)
			for _, req := range requests {
				group.Go(func() error { return imports.ImportKey(ctx, req.Op.Key) })
			}
			err = group.Wait()
		}
		err = errors.Join(err, mbr.AdmitRestores(requests))
	}
	if err == nil {
		mbr.Host().Batch(ctx, requests)
		return
	}
	for _, req := range requests {
		req.Err = err
	}
}

// Await waits for a key, for kv.Table. A join or leave does not wait until Await returns. Await then
// goes on waiting in the other cluster.
func (t *table) Await(ctx context.Context, w *partition.Wait) error {
	for {
		mbr, err := t.enter(ctx, w.Key)
		if err != nil {
			return err
		}
		open := t.gate.whileOpen()
		t.gate.leave()
		waiting, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(open, cancel)
		err = mbr.Host().Await(waiting, w)
		stop()
		cancel()
		if err == nil || ctx.Err() != nil || open.Err() == nil {
			return err
		}
		w.Place, w.Term = 0, 0
	}
}

// List returns a page of a listing, for kv.Table. If this node still has to import keys into the
// cluster, it does that first. Otherwise a client would take a page without them for a complete one.
func (t *table) List(ctx context.Context, l partition.Listing) (partition.Page, error) {
	mbr, err := t.enter(ctx, nil)
	if err != nil {
		return partition.Page{}, err
	}
	defer t.gate.leave()
	if imports := t.importer(); imports != nil && !l.Own {
		if err := imports.AwaitAll(ctx); err != nil {
			return partition.Page{}, err
		}
	}
	return mbr.Host().List(ctx, l)
}

// Count counts the keys of a listing, for kv.KeyCounter. It may take minutes, so a join or leave does not wait for it.
func (t *table) Count(ctx context.Context, l partition.Listing, add func(keys int) error) error {
	mbr, err := t.enterImported(ctx)
	if err != nil {
		return err
	}
	return mbr.Host().Count(ctx, l, add)
}

// enterImported passes through the gate for a long read, and waits until this node has imported all its keys
// into the cluster.
func (t *table) enterImported(ctx context.Context) (*member.Member, error) {
	mbr, err := t.enter(ctx, nil)
	if err != nil {
		return nil, err
	}
	t.gate.leave()
	if imports := t.importer(); imports != nil {
		err = imports.AwaitAll(ctx)
	}
	return mbr, err
}

// Snapshot reads a partition as it stood at one moment, for kv.Table. A join or leave ends it.
func (t *table) Snapshot(
	ctx context.Context, p partition.ID, reserve func(bytes int) (func(), error), f func(partition.Page) error,
) error {
	return t.SnapshotOf(ctx, p, nil, reserve, f)
}

// SnapshotOf is Snapshot for the keys with a prefix.
func (t *table) SnapshotOf(
	ctx context.Context, p partition.ID, prefix []byte, reserve func(bytes int) (func(), error), f func(partition.Page) error,
) error {
	mbr, err := t.enterImported(ctx)
	if err != nil {
		return err
	}
	return mbr.Host().SnapshotOf(ctx, p, prefix, reserve, f)
}

// Feed tells of changes, for kv.Table. A join or leave ends it.
func (t *table) Feed(ctx context.Context, feed partition.Feed, f func([]partition.Event) error) error {
	mbr, err := t.enter(ctx, nil)
	if err != nil {
		return err
	}
	t.gate.leave()
	return mbr.Host().Feed(ctx, feed, f)
}

// enter enters the gate for a request about key. If this node still has to import the key into the cluster,
// it does that first. For a request that is about no key, key is nil.
func (t *table) enter(ctx context.Context, key []byte) (*member.Member, error) {
	if err := t.awaitHold(ctx); err != nil {
		return nil, err
	}
	mbr, err := t.gate.enter(ctx)
	if err != nil {
		return nil, err
	}
	if err := kv.CheckCluster(ctx, mbr.Record.Cluster); err != nil {
		t.gate.leave()
		return nil, err
	}
	if reason := t.refusalReason(mbr); reason != "" {
		t.gate.leave()
		return nil, fmt.Errorf("%w: %s", partition.ErrUnavailable, reason)
	}
	if imports := t.importer(); imports != nil && key != nil {
		if err := imports.ImportKey(ctx, key); err != nil {
			t.gate.leave()
			return nil, err
		}
	}
	return mbr, nil
}
