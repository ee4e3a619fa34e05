package repository

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/objstore"
)

// Garbage harms no point, because its markers stay until it is gone. So an object that cannot be deleted, as under a
// legal hold, holds up neither the next point nor the deletion of other objects.

// maxFailedDeletes is when a series of deletes gives up. Beyond that, the store probably refuses them all, or is down.
const maxFailedDeletes = 16

// sweep lists the objects with a prefix, and deletes unfinished points, abandoned pieces and expired chains.
func (w *Writer) sweep(ctx context.Context, prefix string) (*catalog, error) {
	c, err := readCatalog(ctx, w.store, prefix)
	if err != nil {
		return nil, err
	}
	return c, w.tolerate(ctx, w.empty(ctx, c.trash...))
}

// sweepPieces is sweep for Fill, which deletes only its own unfinished pieces.
func (w *Writer) sweepPieces(ctx context.Context, prefix string) (*catalog, error) {
	c, err := readCatalog(ctx, w.store, prefix)
	if err != nil {
		return nil, err
	}
	return c, w.tolerate(ctx, w.empty(ctx, c.pieceTrash))
}

// tolerate turns a failure to tidy up into a warning, unless it ends the writer's work anyway.
func (w *Writer) tolerate(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, objstore.ErrLockLost) {
		return err
	}
	w.warn(fmt.Errorf("an object that no point needs stays until it can be deleted: %w", err))
	return nil
}

// empty deletes what it can of each chain's trash, and returns the first error.
func (w *Writer) empty(ctx context.Context, chains ...*trash) (first error) {
	for _, t := range chains {
		err := w.deleteAll(ctx, t.garbage)
		if err == nil {
			err = w.deleteAll(ctx, t.markers)
		}
		first = cmp.Or(first, err)
	}
	return first
}

// deleteAll deletes what it can, and returns the first error.
func (w *Writer) deleteAll(ctx context.Context, names []string) error {
	var group errgroup.Group
	group.SetLimit(maxRequests)

	var failures atomic.Int64
	for _, name := range names {
		group.Go(func() error {
			if failures.Load() >= maxFailedDeletes {
				return nil
			}
			err := w.lock.Delete(ctx, name)
			if err != nil {
				failures.Add(1)
			}
			return err
		})
	}
	return group.Wait()
}
