//go:build !linux

package harness

import "syscall"

// dieWithParent needs Linux. Elsewhere a node outlives a test process that is killed.
func dieWithParent() *syscall.SysProcAttr { return nil }

// checkFrozen needs Linux. Elsewhere a node may run a little longer after Freeze has returned.
func checkFrozen(int) error { return nil }
