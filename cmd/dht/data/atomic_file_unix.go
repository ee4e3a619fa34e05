//go:build unix

package data

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"pipelinedht/cmd/dht/localfs"
)

// createPartialFile creates a file in dir and locks it to mark it as in use. The lock is released if the process dies.
func createPartialFile(dir string) (*os.File, error) {
	for {
		f, err := os.CreateTemp(dir, partialPrefix)
		if err != nil {
			return nil, err
		}

		// Until the file is locked, another process may remove it as abandoned, in which case we retry. On a file
		// system without locks, abandoned files are never removed.
		isTaken := errors.Is(localfs.TryLock(f), localfs.ErrLocked)
		_, err = os.Stat(f.Name())
		if !isTaken && !errors.Is(err, fs.ErrNotExist) {
			return f, nil
		}
		f.Close()
	}
}

// removeUnlessInUse removes a partial file if the file's lock can be acquired.
func removeUnlessInUse(name string) {
	f, err := os.OpenFile(name, os.O_RDWR|unix.O_NOFOLLOW, 0) // on NFS, an exclusive lock needs write access
	if err != nil {
		return
	}
	defer f.Close()
	if localfs.TryLock(f) == nil {
		os.Remove(name)
	}
}

// renameAndClose keeps the lock until the file has its final name.
func renameAndClose(f *os.File, name string) error {
	return errors.Join(os.Rename(f.Name(), name), f.Close())
}
