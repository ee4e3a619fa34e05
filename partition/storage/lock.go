package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Lock locks a file until the result is closed. It returns ErrLocked if another process or Store holds the lock.
//
// Pebble has no error type for a held lock. It returns EAGAIN or EACCES if another process holds the lock, and an
// untyped error if this process does. Every error except path errors and other errnos therefore counts as ErrLocked.
func Lock(fsys vfs.FS, name string) (io.Closer, error) {
	l, err := fsys.Lock(name)
	var pathErr *fs.PathError
	var errno syscall.Errno
	switch {
	case err == nil:
		return l, nil
	case errors.As(err, &pathErr):
	case errors.As(err, &errno) && errno != syscall.EAGAIN && errno != syscall.EACCES:
	default:
		return nil, fmt.Errorf("%w (%w)", ErrLocked, err)
	}
	return nil, err
}

// isLocked reports whether another process or Store has the store in a directory open.
func isLocked(fsys vfs.FS, dir string) bool {
	lock, err := Lock(fsys, fsys.PathJoin(dir, "LOCK"))
	if err == nil {
		lock.Close()
	}
	return errors.Is(err, ErrLocked)
}
