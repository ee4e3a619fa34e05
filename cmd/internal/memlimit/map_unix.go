//go:build unix

package memlimit

import (
	"math"
	"syscall"
)

// canMap reports whether ulimit and the kernel's overcommit policy allow mapping size more bytes. It does not touch the
// pages.
func canMap(size int64) bool {
	if size > math.MaxInt {
		return false
	}
	region, err := syscall.Mmap(-1, 0, int(size), syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	return err == nil && syscall.Munmap(region) == nil
}
