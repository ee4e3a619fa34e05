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

	// Some file systems accept O_DIRECT but then reject the reads.
	if _, err := unix.Pread(int(fd), alignedBuffer(sectorBytes), 0); err == unix.EINVAL {
		_, _ = unix.FcntlInt(fd, unix.F_SETFL, 0) // if this fails, the next read says so
	}
}

// isBadSector reports whether err is a media error. The page cache reports all media errors as EIO, but direct I/O
// returns the block layer's codes: ENODATA for an unreadable sector, and EILSEQ for a failed integrity check.
func isBadSector(err error) bool {
	return errors.Is(err, unix.EIO) || errors.Is(err, unix.ENODATA) || errors.Is(err, unix.EILSEQ)
}
