package localfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// DropCache advises the kernel to forget its copy of a synced file, so that the next read shows what the disk has.
func DropCache(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // some file systems have no cache to drop
}
