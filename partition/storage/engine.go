package storage

import (
	"context"
	"io"

	"github.com/cockroachdb/pebble/v2"
)

// engine keeps keys and values, on disk or in memory. It takes its changes as Pebble's batches. Such a batch
// is only a buffer with changes one after another. memoryEngine is a simple example.
type engine interface {
	source // the reads: see view.go
	newBatch() *pebble.Batch
	// apply makes the changes of a batch. Readers of a slot see all or none of them. If durable, they are on
	// disk when it returns nil. After an error it is not known what was done. large has the values of its
	// merges, see Batch.
	apply(b *pebble.Batch, large [][]byte, durable bool) error
	// view returns what a slot holds now, until it is closed.
	view(s Slot) (source, io.Closer)
	// sizes is Store.Sizes, and space is Store.Space.
	sizes() (disk, memory uint64)
	space() (free, total uint64, err error)
	// usage is Store.Usage.
	usage(s Slot) usage
	// reclaim is Store.Reclaim.
	reclaim(ctx context.Context, lowSpace bool) error
	// close ends all use. All applied changes are kept on disk.
	close() error
}

// source answers reads. It is an engine, or the content of one at some moment.
type source interface {
	// get returns the value of a key. It is valid until closer is closed, which is never nil.
	get(key []byte) (val []byte, closer io.Closer, found bool, err error)
	// scan calls f with the keys from lower on and below upper, ascending, and their values, as they stood
	// when it was called, until f returns false. All keys are of one slot. Both slices are valid only during
	// the call.
	scan(lower, upper []byte, f func(k, v []byte) (more bool, err error)) error
}

// noCloser is a closer that does nothing.
type noCloser struct{}

func (noCloser) Close() error { return nil }
