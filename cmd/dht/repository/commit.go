package repository

import (
	"bytes"
	"context"
	"io"

	"golang.org/x/sync/errgroup"
)

// writeFunc writes the data of a point or piece.
type writeFunc func(ctx context.Context, out io.Writer) error

// commit stores a point's pending marker, data and manifest in that order, and then deletes the marker. It sets the
// sizes in p and m.
//
// After an error it leaves the cleanup to the next attempt. The failed put may still take effect, and without the
// pending marker its object would look like a corrupt point.
func (w *Writer) commit(ctx context.Context, p *Point, m *manifest, write writeFunc) error {
	if err := w.putMarker(ctx, m.ID+pendingExt); err != nil {
		return err
	}
	if p.Loss != "" {
		if err := w.putMarker(ctx, m.ID+p.Loss.ext()); err != nil {
			return err
		}
	}

	err := w.putStream(ctx, m.ID+dataExt, func(ctx context.Context, out io.Writer) error {
		return write(ctx, io.MultiWriter(&m.Data, out))
	})
	if err != nil {
		return err
	}

	text, err := m.encode()
	if err != nil {
		return err
	}
	p.Size += m.Data.Size + int64(len(text))
	if err := w.lock.Put(ctx, m.ID+manifestExt, bytes.NewReader(text)); err != nil {
		return err
	}
	return w.warnIfCleanupFailed(ctx, w.lock.Delete(ctx, m.ID+pendingExt))
}

func (w *Writer) putMarker(ctx context.Context, name string) error {
	return w.lock.Put(ctx, name, bytes.NewReader(nil))
}

// putStream streams the output of write into an object. It returns the first error from either write or the store.
func (w *Writer) putStream(ctx context.Context, name string, write writeFunc) error {
	in, out := io.Pipe()
	group, ctx := errgroup.WithContext(ctx)
	context.AfterFunc(ctx, func() { in.CloseWithError(ctx.Err()) })
	group.Go(func() error { return w.lock.Put(ctx, name, in) })
	group.Go(func() error {
		if err := write(ctx, out); err != nil {
			return err
		}
		return out.Close()
	})
	return group.Wait()
}
