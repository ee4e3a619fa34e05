package storage

import (
	"context"
	"io"

	"github.com/cockroachdb/pebble/v2"
)

// engine is an ordered key-value store: diskEngine or memoryEngine. Both take their changes as a pebble.Batch, which is
// just a buffer of encoded operations.
type engine interface {
	source
	newBatch() *pebble.Batch
	// apply applies a batch. Readers of a slot see all of the batch's changes to that slot or none. If durable is set,
	// the batch is on disk when apply returns nil. After an error the outcome is unknown. large holds the values that
	// the batch passes by reference (Batch.large).
	apply(b *pebble.Batch, large [][]byte, durable bool) error
	// view returns a snapshot of a slot, valid until it is closed.
	view(s Slot) (source, io.Closer)
	// close closes the engine. On disk, all applied changes are kept.
	close() error

	// These implement the methods of Store with the same names.
	sizes() (disk, memory uint64)
	space() (free, total uint64, err error)
	usage(s Slot) usage
	indexBytes(x *keyIndex) int64
	reclaim(ctx context.Context, lowSpace bool) error
}

// source is the read side of an engine, or of a snapshot of one.
type source interface {
	// get returns the value of a key, valid until closer is closed. closer is never nil.
	get(key []byte) (val []byte, closer io.Closer, found bool, err error)
	// scan calls f with the keys in [lower, upper) and their values, in order, until f returns false. It sees a
	// snapshot as of the call, except in the key index. The range must lie within one slot.
	// k and v are valid only during the call of f.
	scan(lower, upper []byte, order Order, f func(k, v []byte) (more bool, err error)) error
}

// Order is the direction of a scan.
type Order uint8

// Scan directions. Keys are compared bytewise.
const (
	Ascending Order = iota
	Descending
)

type noCloser struct{}

func (noCloser) Close() error { return nil }
