package storagetest

import (
	"encoding/binary"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Census counts the entries of a store that no client sees, and that could therefore leak unnoticed.
type Census struct {
	Segments int
	Marks    int // segment filter marks
	Expiries int // expiry index entries
}

// TakeCensus counts the entries of a closed store, decoding its keys as storage/doc.go specifies.
func TakeCensus(fs vfs.FS, dir string) (c Census, err error) {
	const slotLen, largeMark, mediumMark, expiry, segment = 8, 5, 6, 6, 7

	db, err := pebble.Open(dir, &pebble.Options{FS: fs, ReadOnly: true, Logger: QuietLogger{pebble.DefaultLogger}})
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()

	it, err := db.NewIter(nil)
	if err != nil {
		return c, err
	}
	for it.First(); it.Valid(); it.Next() {
		isReplica := binary.BigEndian.Uint64(it.Key()) != 0
		switch kind := it.Key()[slotLen]; {
		case isReplica && kind == segment:
			c.Segments++
		case isReplica && kind == expiry:
			c.Expiries++
		case !isReplica && (kind == largeMark || kind == mediumMark):
			c.Marks++
		}
	}
	return c, it.Close()
}

// QuietLogger logs only Pebble's errors.
type QuietLogger struct{ pebble.Logger }

// Infof implements pebble.Logger.
func (QuietLogger) Infof(string, ...any) {}
