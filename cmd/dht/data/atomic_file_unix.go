//go:build unix

package data

import (
	"errors"
	"io/fs"
	"os"

	"golang.org/x/sys/unix"

	"pipelinedht/cmd/dht/localfs"
)

// createPartialFile creates a file in dir, and marks it as in use by a lock, which ends with the process.
func createPartialFile(dir string) (*os.File, error) {
	for {
		f, err := os.CreateTemp(dir, partialPrefix)
		if err != nil {
			return nil, err
		}

		// Another process may take the file for abandoned until it is locked. On a file system without locks, none does.
		isTaken := errors.Is(localfs.TryLock(f), localfs.ErrLocked)
		_, err = os.Stat(f.Name())
		if !isTaken && !errors.Is(err, fs.ErrNotExist) {
			return f, nil
		}
		f.Close()
	}
}

// removeUnlessInUse removes a partial file if it can take its lock.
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
