//go:build !failpoints

package failpoint

// On reports whether a failpoint is active, which is never the case without the failpoints build tag.
func On(Rule) bool { return false }
