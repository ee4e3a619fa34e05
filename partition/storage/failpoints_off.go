//go:build !failpoints

package storage

func (Failpoint) isEnabled() bool { return false }
