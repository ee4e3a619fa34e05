//go:build linux || darwin

package tempfile

import "syscall"

// FreeSpace returns the available bytes in the file system of dir, or 0 if that is unknown.
func FreeSpace(dir string) int64 {
	var fs syscall.Statfs_t
	if syscall.Statfs(dir, &fs) != nil {
		return 0
	}
	return int64(fs.Bavail) * int64(fs.Bsize)
}
