package localfs

import (
	"os"

	"golang.org/x/sys/unix"
)

// DropCache asks the kernel to evict a synced file from the page cache, so that the next read comes from the disk.
func DropCache(f *os.File) {
	_ = unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED) // some file systems have no cache to drop
}
