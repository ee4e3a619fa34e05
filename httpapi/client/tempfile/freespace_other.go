//go:build !linux && !darwin

package tempfile

// FreeSpace is unknown on this system, so nothing optional is written.
func FreeSpace(string) int64 { return 0 }
