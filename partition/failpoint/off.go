//go:build !failpoints

package failpoint

// On reports whether a rule is to be broken.
func On(Rule) bool { return false }
