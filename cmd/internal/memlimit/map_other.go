//go:build !unix

package memlimit

// canMap always returns true, because this system has no check for allocation limits.
func canMap(int64) bool { return true }
