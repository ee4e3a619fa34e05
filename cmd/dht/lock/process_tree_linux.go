package lock

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"syscall"
)

// listProcesses returns all visible processes.
func listProcesses() (all []processEntry) {
	entries, _ := os.ReadDir("/proc") // on error, no descendants are found
	for _, entry := range entries {
		id, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}

		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat") // empty if the process has exited
		afterName := stat[bytes.LastIndexByte(stat, ')')+1:]      // the name may contain anything
		var state string
		var parent int
		if _, err := fmt.Sscan(string(afterName), &state, &parent); err == nil {
			all = append(all, processEntry{id, parent, state == "Z"})
		}
	}
	return all
}

// terminateWithParent returns attributes that make the kernel send SIGTERM to the child if this process dies. The child
// may get the signal more than once, because it passes from one dying thread to the next.
func terminateWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
