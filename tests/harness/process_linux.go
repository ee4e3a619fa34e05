package harness

import "syscall"

// dieWithParent makes the kernel kill the child when the test process exits, even by a crash.
func dieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }
