package repository

import (
	"bytes"
	"context"
	"errors"
	"io"
	"time"

	"golang.org/x/sync/errgroup"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/httpapi/client"
)

const (
	// maxAttempts is how often a point begins, if nodes fail while it is read.
	maxAttempts = 4
	// cleanupTimeout is how long a failed point tries to remove its objects. The next point removes the rest.
	cleanupTimeout = 5 * time.Second
)

// Writer adds and expires points. It holds the repository's lock. After objstore.ErrLockLost all its calls fail.
type Writer struct {
	store objstore.Store
	lock  objstore.Writer

	growing int   // the chain of the last point, if no other chain can have garbage; otherwise 0
	damage  error // what Expire has found in the newest chain
}

// NewWriter locks the repository, or returns objstore.ErrLocked.
func NewWriter(ctx context.Context, store objstore.Store) (*Writer, error) {
	lock, err := store.Lock(ctx)
	if err != nil {
		return nil, err
	}
	return &Writer{store: store, lock: lock}, nil
}

// Close releases the lock.
func (w *Writer) Close() error { return w.lock.Unlock() }

// Cluster is the part of a client.Client that a Writer uses.
type Cluster interface {
	OpenCut(context.Context, client.CutOptions) (*client.Cut, error)
}

// AddOptions configures Add.
type AddOptions struct {
	Prefix string
	// Full starts a new chain, which may be of another cluster.
	Full bool
	// TempDir and Progress are as in client.BackupOptions.
	TempDir  string
	Progress func(partitions, of, keys int)
	// Retrying, if not nil, is told why the point begins anew.
	Retrying func(cause error)
}

// Added describes a new point.
type Added struct {
	Point
	Keys     int       // in an increment: written or deleted
	WhyFull  string    // a clause, if the point is full because something is amiss
	Previous time.Time // of the point before it, or zero
	// HasOlderNode means that the cluster can neither make increments nor record the time of a backup.
	HasOlderNode bool
}

// Add adds a point: an increment if the newest chain can take one, and otherwise a full backup.
func (w *Writer) Add(ctx context.Context, cluster Cluster, o AddOptions) (Added, error) {
	for attempt := 1; ; attempt++ {
		added, err := w.tryAdd(ctx, cluster, o)
		if !errors.Is(err, client.ErrViewLost) || attempt == maxAttempts {
			return added, err
		}
		if o.Retrying != nil {
			o.Retrying(err)
		}
	}
}

func (w *Writer) tryAdd(ctx context.Context, cluster Cluster, o AddOptions) (Added, error) {
	next, err := w.planNext(ctx, o, time.Now())
	if err != nil {
		return Added{}, err
	}
	cut, err := cluster.OpenCut(ctx, client.CutOptions{Prefix: o.Prefix, Since: next.since})
	if err != nil {
		return Added{}, err
	}
	defer cut.Close()
	options := client.BackupOptions{TempDir: o.TempDir, Progress: o.Progress}
	return w.save(ctx, next, cut, func(ctx context.Context, out io.Writer, isFull bool) (int, error) {
		if isFull {
			return cut.Backup(ctx, out, options)
		}
		return cut.Increment(ctx, out, options)
	})
}

// writeFunc writes the data of a point.
type writeFunc func(ctx context.Context, out io.Writer, isFull bool) (keys int, err error)

// save stores a cut as the next point.
func (w *Writer) save(ctx context.Context, next *plan, cut *client.Cut, write writeFunc) (Added, error) {
	if err := next.checkCluster(cut); err != nil {
		return Added{}, err
	}
	added, m := next.pointFor(cut)
	if err := w.commit(ctx, &added, m, write); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		_, _ = w.sweep(ctx, chainName(added.chain)+"/") // the first error is the one that matters
		return Added{}, err
	}
	w.growing, w.damage = added.chain, nil
	return added, nil
}

// commit stores the objects of a point in the order that the package comment explains. It fills in the keys and sizes.
func (w *Writer) commit(ctx context.Context, added *Added, m *manifest, write writeFunc) error {
	if err := w.putMarker(ctx, m.ID+pendingExt); err != nil {
		return err
	}
	if added.Loss != "" {
		if err := w.putMarker(ctx, m.ID+added.Loss.ext()); err != nil {
			return err
		}
	}
	err := w.putStream(ctx, m.ID+dataExt, func(ctx context.Context, out io.Writer) (err error) {
		added.Keys, err = write(ctx, io.MultiWriter(&m.Data, out), added.Full)
		return err
	})
	if err != nil {
		return err
	}
	text, err := m.encode()
	if err != nil {
		return err
	}
	added.Size = m.Data.Size + int64(len(text))
	if err := w.lock.Put(ctx, m.ID+manifestExt, bytes.NewReader(text)); err != nil {
		return err
	}
	return w.lock.Delete(ctx, m.ID+pendingExt)
}

func (w *Writer) putMarker(ctx context.Context, name string) error {
	return w.lock.Put(ctx, name, bytes.NewReader(nil))
}

// putStream stores what write writes. It returns the error of the side that has failed first.
func (w *Writer) putStream(ctx context.Context, name string, write func(context.Context, io.Writer) error) error {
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

// sweep lists the objects with a prefix, and deletes unfinished points and expired chains.
func (w *Writer) sweep(ctx context.Context, prefix string) (*catalog, error) {
	c, err := readCatalog(ctx, w.store, prefix)
	if err != nil {
		return nil, err
	}
	if err := w.deleteAll(ctx, c.garbage); err != nil {
		return nil, err
	}
	return c, w.deleteAll(ctx, c.markers)
}

func (w *Writer) deleteAll(ctx context.Context, names []string) error {
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(maxRequests)
	for _, name := range names {
		group.Go(func() error { return w.lock.Delete(ctx, name) })
	}
	return group.Wait()
}
