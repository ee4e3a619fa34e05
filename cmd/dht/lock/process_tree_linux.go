package lock

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"syscall"
)

// listProcesses returns the processes that this one can see.
func listProcesses() (all []processEntry) {
	entries, _ := os.ReadDir("/proc") // without it, no descendants are found
	for _, entry := range entries {
		id, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}

		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat") // empty if it has exited
		afterName := stat[bytes.LastIndexByte(stat, ')')+1:]      // the name may contain anything
		var state string
		var parent int
		if _, err := fmt.Sscan(string(afterName), &state, &parent); err == nil {
			all = append(all, processEntry{id, parent, state == "Z"})
		}
	}
	return all
}

// terminateWithParent returns the attributes by which a child gets SIGTERM if this process is killed.
func terminateWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
