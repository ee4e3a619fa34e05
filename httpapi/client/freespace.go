//go:build linux || darwin

package client

import "syscall"

// freeSpace returns how many bytes can still be written to the file system of dir; 0 if that is unknown.
func freeSpace(dir string) int64 {
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) != nil {
		return 0
	}
	return int64(fs.Bavail) * int64(fs.Bsize)
}
