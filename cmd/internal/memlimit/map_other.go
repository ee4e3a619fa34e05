//go:build !unix

package memlimit

// canMap knows of no limit on this system.
func canMap(int64) bool { return true }
