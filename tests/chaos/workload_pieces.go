package chaos

import (
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync/atomic"

	"pipelinedht/cmd/dht/objstore"
	"pipelinedht/cmd/dht/repository"
	"pipelinedht/httpapi/client"
)

const (
	// After each restore point, the workload starts a full backup with probability 1/fillEvery. The backup is split
	// into about piecesPerBackup pieces.
	fillEvery       = 4
	piecesPerBackup = 4
	// maxFillRequests bounds the random number of object store writes and deletes that succeed before a piecewise
	// backup is interrupted. Each piece needs four such requests.
	maxFillRequests = 16
)

// addPieces continues an unfinished piecewise full backup, or occasionally starts one. Once all pieces exist, the next
// restore point is a full one.
func (p *restorePoints) addPieces(ctx context.Context, through *member, random *rand.Rand) error {
	if !p.isFilling && random.IntN(fillEvery) != 0 {
		return nil
	}

	store, err := objstore.Open(p.dir, objstore.Options{Create: true})
	if err != nil {
		return err
	}
	defer store.Close()
	failing := &failingStore{Store: store}
	failing.left.Store(random.Int64N(maxFillRequests))
	writer, err := repository.NewWriter(ctx, failing)
	if err != nil {
		return err
	}
	defer writer.Close()

	c := client.New(*through.listenAddr.Load())
	defer c.Close()
	err = writer.Fill(ctx, c, repository.AddOptions{Prefix: p.prefix, PieceTime: p.fullTime / piecesPerBackup})
	if errors.Is(err, errStoreGone) {
		return nil
	}
	return err
}

var errStoreGone = errors.New("the store is gone")

// failingStore allows a limited number of writes and deletes, and fails the rest. This simulates an outage or a killed
// backup command at that step.
type failingStore struct {
	objstore.Store
	objstore.Writer
	left atomic.Int64
}

// Lock implements objstore.Store.
func (s *failingStore) Lock(ctx context.Context) (_ objstore.Writer, err error) {
	s.Writer, err = s.Store.Lock(ctx)
	return s, err
}

// Put implements objstore.Writer.
func (s *failingStore) Put(ctx context.Context, name string, content io.Reader) error {
	if s.left.Add(-1) < 0 {
		return errStoreGone
	}
	return s.Writer.Put(ctx, name, content)
}

// Delete implements objstore.Writer.
func (s *failingStore) Delete(ctx context.Context, name string) error {
	if s.left.Add(-1) < 0 {
		return errStoreGone
	}
	return s.Writer.Delete(ctx, name)
}
