package storage

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Lock locks a file until it is closed. It returns ErrLocked if another process or Store has the lock. Every
// error counts as that, except for errors about the file itself. If another process has the lock we get
// EAGAIN or EACCES. If this one has it, we get an error without a type.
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
