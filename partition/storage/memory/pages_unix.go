//go:build unix

package memory

import (
	"runtime"
	"unsafe"

	"golang.org/x/sys/unix"
)

const readWrite, anonymous = unix.PROT_READ | unix.PROT_WRITE, unix.MAP_ANON | unix.MAP_PRIVATE

func mapPages(n int) ([]byte, error) { return unix.Mmap(-1, 0, n, readWrite, anonymous) }

func releasePages(b []byte) error {
	if runtime.GOOS == "linux" {
		return unix.Madvise(b, unix.MADV_DONTNEED)
	}
	return replacePages(b) // on macOS and the BSDs, MADV_DONTNEED is only a hint, and frees nothing
}

// replacePages frees the pages of b by mapping untouched pages over them.
func replacePages(b []byte) error {
	_, err := unix.MmapPtr(-1, 0, unsafe.Pointer(&b[0]), uintptr(len(b)), readWrite, anonymous|unix.MAP_FIXED)
	return err
}

// reusePages does nothing, because the kernel supplies a released page when it is touched.
func reusePages([]byte) error { return nil }
