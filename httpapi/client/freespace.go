//go:build linux || darwin

package client

import "syscall"

// freeSpace returns the available bytes in the file system of dir, or 0 if that is unknown.
func freeSpace(dir string) int64 {
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) != nil {
		return 0
	}
	return int64(fs.Bavail) * int64(fs.Bsize)
}
