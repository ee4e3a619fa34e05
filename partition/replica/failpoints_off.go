//go:build !failpoints

package replica

// Failpoint reports whether a rule is left out.
func Failpoint(failpoint) bool { return false }
