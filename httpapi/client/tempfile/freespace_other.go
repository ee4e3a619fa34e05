//go:build !linux && !darwin

package tempfile

// FreeSpace returns 0, because the free space is unknown on this system. Callers then write no optional files.
func FreeSpace(string) int64 { return 0 }
