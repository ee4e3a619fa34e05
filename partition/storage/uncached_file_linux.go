package storage

import (
	"errors"

	"github.com/cockroachdb/pebble/v2/vfs"
	"golang.org/x/sys/unix"
)

// bypassPageCache turns on direct I/O, if the file system has it.
func bypassPageCache(file vfs.File) {
	fd := file.Fd()
	if fd == vfs.InvalidFd {
		return
	}
	if _, err := unix.FcntlInt(fd, unix.F_SETFL, unix.O_DIRECT); err != nil {
		return
	}

	// Some file systems take the flag, and then refuse the reads.
	if _, err := unix.Pread(int(fd), alignedBuffer(sectorBytes), 0); err == unix.EINVAL {
		_, _ = unix.FcntlInt(fd, unix.F_SETFL, 0) // if this fails, the next read says so
	}
}

// isBadSector reports whether a read has failed at the medium. The page cache makes EIO of all such errors, but direct I/O
// passes on the block layer's own: ENODATA for an unreadable sector, and EILSEQ for one that fails an integrity check.
func isBadSector(err error) bool {
	return errors.Is(err, unix.EIO) || errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EILSEQ)
}
