package security

import "golang.org/x/sys/unix"

// isMountPoint reports whether a file is mounted by itself, as by "docker run -v FILE:FILE". The mount keeps showing the
// old file after another one is renamed over its source. Linux reports this since 5.8.
func isMountPoint(path string) bool {
	var stat unix.Statx_t
	return unix.Statx(unix.AT_FDCWD, path, 0, 0, &stat) == nil && stat.Attributes&unix.STATX_ATTR_MOUNT_ROOT != 0
}
