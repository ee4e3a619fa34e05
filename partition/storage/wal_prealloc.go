package storage

import (
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// preallocatedWAL is a WAL file that is filled with zeros ahead of the writes.
//
// An fsync of a file that has grown must also write the new size, and takes 200 to 250 us instead of 130. So the file
// grows by 256 KiB at a time, enough for dozens of small batches. This makes PUTs on disk 12 to 24 % faster. Pebble
// gets the same effect by recycling WALs, but has none to recycle after a start. Readers ignore what follows the last
// record.
type preallocatedWAL struct {
	vfs.File
	path    string
	written int64 // length of the WAL
	size    int64 // length of the file, zeros included
}

// zeros is read-only.
var zeros [256 << 10]byte

const walSuffix = ".log"

func isWAL(path string) bool { return strings.HasSuffix(path, walSuffix) }

// wrapIfWAL returns a function that wraps the result of creating or recycling the file at path. If the file is a WAL,
// the function returns a preallocatedWAL, and records the previous WAL's length in a witness file.
func (f failStopFS) wrapIfWAL(path string) func(vfs.File, error) (vfs.File, error) {
	return func(file vfs.File, err error) (vfs.File, error) {
		if err != nil || !isWAL(path) {
			return file, err
		}

		w := &preallocatedWAL{File: file, path: path}
		if info, err := file.Stat(); err == nil {
			w.size = info.Size() // not 0 if the file is recycled
		}
		if previous := f.failure.wal.Swap(w); previous != nil {
			err = witnessWAL(f.FS, previous)
		}
		return w, err
	}
}

// Write ignores an error in preallocating: a disk without space for the zeros may still have some for the WAL.
func (w *preallocatedWAL) Write(p []byte) (int, error) {
	n, err := w.File.Write(p)
	w.written += int64(n)
	if err != nil || w.written <= w.size {
		return n, err
	}
	w.size = w.written
	if _, err := w.WriteAt(zeros[:], w.written); err == nil {
		w.size += int64(len(zeros))
	}
	return n, nil
}
