//go:build !failpoints

package replica

// Failpoint reports whether a failpoint is enabled.
func Failpoint(failpoint) bool { return false }
