//go:build unix && !linux

package lock

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
)

// listProcesses returns the processes that this one can see. ps is the only interface that macOS and the BSDs share.
func listProcesses() (all []processEntry) {
	table, _ := exec.Command("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "state=").Output() // without it, no descendants are found
	for line := range strings.Lines(string(table)) {
		var p processEntry
		var state string
		if _, err := fmt.Sscan(line, &p.id, &p.parent, &state); err == nil {
			p.isZombie = state[0] == 'Z'
			all = append(all, p)
		}
	}
	return all
}

// terminateWithParent returns no attributes: only on Linux does a child get a signal if this process is killed.
func terminateWithParent() *syscall.SysProcAttr { return nil }
