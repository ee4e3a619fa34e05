//go:build !linux

package harness

import "syscall"

// dieWithParent needs Linux. Elsewhere a node outlives a test process that is killed.
func dieWithParent() *syscall.SysProcAttr { return nil }
