package repository

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/httpapi/client"
	"pipelinedht/httpapi/record/backupfile"
)

// maxAttempts is how often a point or piece begins, if nodes fail while it is read.
const maxAttempts = 4

// Writer adds and expires points. It holds the repository's lock. After objstore.ErrLockLost all its calls fail.
type Writer struct {
	// ReadsBack makes each new point start a read of its chain in the background (readback.go).
	ReadsBack bool
	// TrustsUploads limits ReadsBack to one read of the chain that an earlier run has left. It is for a store that verifies
	// the checksum of each upload, and charges for downloads.
	TrustsUploads bool
	// Warn, if not nil, is told of the problems that fail no call. Any goroutine may call it.
	Warn func(error)

	store objstore.Store
	lock  objstore.Writer
	now   func() time.Time

	growing   int             // the chain of the last point, if no other chain can have garbage; otherwise 0
	begun     int             // the last chain whose full point this Writer has added, or 0
	verdicts  map[int]verdict // by chain
	reading   *readBack       // nil if there is none
	rereading int             // the chain that Expire reads anew for its next deletion, or 0

	// Add and Fill share these. AddIncrement and Expire must not use them, since they may run beside Fill.
	mayHavePieces   bool   // that no point builds on
	voidPiece       string // the ID of a piece that is of no use, by damage or because the cluster rejects its position
	trustedPieces   int    // the chain whose pieces this Writer has written or read back
	mustTakeOneStep bool   // for the next full point
}

// NewWriter locks the repository, or returns objstore.ErrLocked.
func NewWriter(ctx context.Context, store objstore.Store) (*Writer, error) {
	lock, err := store.Lock(ctx)
	if err != nil {
		return nil, err
	}
	return &Writer{store: store, lock: lock, now: time.Now, verdicts: make(map[int]verdict)}, nil
}

// Close releases the lock.
func (w *Writer) Close() error {
	w.stopReadBack()
	return w.lock.Unlock()
}

func (w *Writer) warn(err error) {
	if w.Warn != nil {
		w.Warn(err)
	}
}

// AddOptions configures Add and Fill.
type AddOptions struct {
	Prefix string
	// Full starts a new chain, which may be of another cluster.
	Full bool
	// PieceTime is how long a piece takes further partitions. If it is 0, Add makes each full backup in one step.
	PieceTime time.Duration
	// TempDir and Progress are as in client.BackupOptions.
	TempDir  string
	Progress func(partitions, of, keys int)
	// Retrying, if not nil, is told why the point or piece begins anew.
	Retrying func(cause error)
}

func (o AddOptions) report(partitions, of, keys int) {
	if o.Progress != nil {
		o.Progress(partitions, of, keys)
	}
}

func (o AddOptions) reportRetry(cause error) {
	if o.Retrying != nil {
		o.Retrying(cause)
	}
}

// Added describes a new point.
type Added struct {
	Point
	Keys     int       // in an increment: written or deleted; after pieces: as in fillState
	WhyFull  string    // a clause, if the point is full because something is amiss
	Previous time.Time // of the point before it, or zero
	// FormerLabel is the cluster label of the earlier points, if this is the first with another.
	FormerLabel string
	// HasOlderNode means that the cluster can neither make increments nor record the time of a backup.
	HasOlderNode bool
}

// FullError is the failure of a full point, in whose place the newest chain could take an increment.
type FullError struct{ error }

// Unwrap returns the cause.
func (e FullError) Unwrap() error { return e.error }

// Add adds a point: a full one if that is due, and otherwise an increment. After ErrNeedsPieces, call Fill and then Add.
func (w *Writer) Add(ctx context.Context, cluster Cluster, o AddOptions) (Added, error) {
	return w.add(ctx, cutsOf(cluster), o, false)
}

// AddIncrement adds an increment even if a full point is due. If no chain can take one, it returns ErrNeedsPieces.
func (w *Writer) AddIncrement(ctx context.Context, cluster Cluster, o AddOptions) (Added, error) {
	return w.add(ctx, cutsOf(cluster), o, true)
}

func (w *Writer) add(ctx context.Context, open openFunc, o AddOptions, onlyIncrement bool) (Added, error) {
	for attempt := 1; ; attempt++ {
		added, err := w.tryAdd(ctx, open, o, onlyIncrement)
		if !helpsToBeginAnew(err) || attempt == maxAttempts {
			return added, err
		}
		o.reportRetry(err)
	}
}

func helpsToBeginAnew(err error) bool {
	return errors.Is(err, client.ErrViewLost) || errors.Is(err, errVoidPieces) || err == errDeadEnd
}

func (w *Writer) tryAdd(ctx context.Context, open openFunc, o AddOptions, onlyIncrement bool) (Added, error) {
	next, err := w.planNext(ctx, o, onlyIncrement)
	if err != nil {
		return Added{}, err
	}
	if onlyIncrement && next.isFullDue {
		return Added{}, ErrNeedsPieces
	}

	since := next.since
	if next.lastPiece != nil {
		since = next.lastPiece.Position
	}

	// The cut is opened even if pieces are missing, so that a wrong cluster shows at once.
	cut, data, err := w.openCut(ctx, open, next, since)
	if err != nil {
		return Added{}, err
	}
	defer data.Close()

	added, m := next.pointFor(*cut)
	needsFill := next.lastPiece != nil && (!next.hasAllPieces() || next.nextChain != w.trustedPieces)
	if needsFill || (onlyIncrement && added.Full) {
		return Added{}, ErrNeedsPieces
	}

	maySplit := m.isWholeFile() && o.PieceTime != 0 && !w.mustTakeOneStep && !isDeadEnd(cut)
	err = w.commit(ctx, &added.Point, m, func(ctx context.Context, out io.Writer) (err error) {
		defer data.Close() // the upload may take much longer
		added.Keys, err = next.writePoint(ctx, data, out, m, maySplit)
		return err
	})
	if added.Full {
		w.mustTakeOneStep = w.mustTakeOneStep && helpsToBeginAnew(err)
	}
	if err != nil && added.Full && next.since != "" {
		err = FullError{err}
	}
	if err != nil {
		return Added{}, err
	}

	w.growing = added.chain
	if added.Full {
		w.begun = added.chain
	}
	if c := next.chainWith(added.Point); w.ReadsBack && !w.trusts(c) {
		w.startReadBack(ctx, c)
	}
	return added, nil
}

// openCut opens a cut, and checks that it fits the plan.
func (w *Writer) openCut(ctx context.Context, open openFunc, next *plan, since string) (*client.Cut, cutData, error) {
	cut, data, err := open(ctx, client.CutOptions{Prefix: next.Prefix, Since: since})
	if err != nil {
		return nil, nil, err
	}

	err = next.checkCluster(cut)
	if err == nil && next.lastPiece != nil && cut.WhyFull != "" {
		w.voidPiece = next.lastPiece.ID
		err = fmt.Errorf("%w, because %s", errVoidPieces, cut.WhyFull)
	}
	if err != nil {
		data.Close()
		return nil, nil, err
	}
	return cut, data, nil
}

// writePoint writes the data that a point's manifest describes.
func (p *plan) writePoint(ctx context.Context, data cutData, out io.Writer, m *manifest, maySplit bool) (keys int, err error) {
	options := client.BackupOptions{TempDir: p.TempDir, Progress: p.Progress}
	switch {
	case maySplit && p.newest != nil && p.newest.fullSize() > maxPieceBytes:
		return 0, ErrNeedsPieces
	case maySplit:
		return backUpIfSmall(ctx, data, out, p.AddOptions)
	case m.isWholeFile():
		return data.Backup(ctx, out, options)
	case m.followsPieces():
		if _, err := io.WriteString(out, backupfile.PiecesNotice); err != nil {
			return 0, err
		}
		_, err := data.Increment(ctx, out, options)
		return p.lastPiece.Fill.Keys, err
	}
	return data.Increment(ctx, out, options)
}
