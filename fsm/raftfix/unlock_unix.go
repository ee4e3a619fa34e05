//go:build unix

package raftfix

import (
	"os"

	"golang.org/x/sys/unix"
)

// unlock releases bbolt's lock on a file. Closing the file is not enough while it is mapped.
func unlock(file *os.File) { _ = unix.Flock(int(file.Fd()), unix.LOCK_UN) } // it fails only if the file is closed
