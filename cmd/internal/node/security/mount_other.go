//go:build !linux

package security

// isMountPoint returns false. Containers that mount single files run on Linux.
func isMountPoint(string) bool { return false }
