package storage

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// A directory can be hidden by a mount, renamed or deleted while its store is open. Writes to the open files still
// succeed, but the next start will not find them. Pebble also creates and deletes files by their paths, where another
// store may have files of the same names by now. So the store fails once its path no longer leads to its lock file.

var errPathLost = errors.New("the path no longer leads to the open store: a disk was mounted or unmounted there, or the " +
	"directory was moved or deleted; start the node only when its disk is mounted (with systemd: RequiresMountsFor=)")

// heldLock identifies the lock file of an open store.
type heldLock struct {
	path string
	file fs.FileInfo
}

// watchLock records the identity of the lock file for checkPath. It does nothing on a virtual file system.
func (f *failure) watchLock(fsys vfs.FS, path string) {
	if vfs.Root(fsys) != vfs.Default {
		return
	}
	if file, err := os.Stat(path); err == nil {
		f.lock.Store(&heldLock{path, file})
	}
}

// checkPath fails the store if its lock file has disappeared or been replaced. It ignores I/O errors, which prove
// neither.
func (f *failure) checkPath() {
	held := f.lock.Load()
	if held == nil {
		return
	}

	current, err := os.Stat(held.path)
	isGone := errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
	isReplaced := err == nil && !os.SameFile(held.file, current)
	switch {
	case isGone, isReplaced:
		f.fail(errPathLost)
	case errors.Is(err, fs.ErrPermission): // this user may have no access to a newly mounted disk
		f.fail(errors.Join(errPathLost, err))
	}
}

// CheckPath fails the store if its directory is no longer at its path. Call it regularly, because the store checks by
// itself only when it creates or deletes a file.
func (s *Store) CheckPath() { s.failure.checkPath() }
