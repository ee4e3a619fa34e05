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

// A failed cleanup is harmless, because a .pending or .expired marker identifies leftover objects as garbage until they
// are gone. An object that cannot be deleted, for example under a legal hold, therefore blocks neither new restore
// points nor other deletions.

// maxFailedDeletes is the number of failures after which deleteAll stops. The store is then probably down, or rejects
// all deletes.
const maxFailedDeletes = 16

// sweep lists the objects with a prefix, and deletes unfinished points, abandoned pieces and expired chains.
func (w *Writer) sweep(ctx context.Context, prefix string) (*catalog, error) {
	c, err := readCatalog(ctx, w.store, prefix)
	if err != nil {
		return nil, err
	}
	return c, w.warnIfCleanupFailed(ctx, w.emptyTrash(ctx, c.trash...))
}

// sweepPieces lists the objects with a prefix, and deletes only the uncommitted pieces of a full backup. It leaves
// unfinished restore points alone, because they may be written concurrently with Fill.
func (w *Writer) sweepPieces(ctx context.Context, prefix string) (*catalog, error) {
	c, err := readCatalog(ctx, w.store, prefix)
	if err != nil {
		return nil, err
	}
	return c, w.warnIfCleanupFailed(ctx, w.emptyTrash(ctx, c.pieceTrash))
}

// warnIfCleanupFailed turns a cleanup error into a warning, unless ctx is done or the lock is lost.
func (w *Writer) warnIfCleanupFailed(ctx context.Context, err error) error {
	if err == nil || ctx.Err() != nil || errors.Is(err, objstore.ErrLockLost) {
		return err
	}
	w.warn(fmt.Errorf("cannot delete an object that no restore point needs: %w", err))
	return nil
}

// emptyTrash deletes each chain's garbage, and then its markers if that succeeded. It continues after errors, and returns
// the first.
func (w *Writer) emptyTrash(ctx context.Context, chains ...*trash) (first error) {
	for _, t := range chains {
		err := w.deleteAll(ctx, t.garbage)
		if err == nil {
			err = w.deleteAll(ctx, t.markers)
		}
		first = cmp.Or(first, err)
	}
	return first
}

// deleteAll deletes the objects concurrently, tolerating up to maxFailedDeletes failures. It returns the first error.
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
