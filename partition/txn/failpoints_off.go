//go:build !failpoints

package txn

func (Failpoint) isEnabled() bool { return false }
