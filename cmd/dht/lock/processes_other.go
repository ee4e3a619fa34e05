//go:build unix && !linux

package lock

import (
	"fmt"
	"os/exec"
	"strings"
	"syscall"
)

// listProcesses returns all visible processes. It runs ps, the only interface that macOS and the BSDs share.
func listProcesses() (all []processEntry) {
	// On error, no descendants are found.
	table, _ := exec.Command("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "state=").Output()
	for line := range strings.Lines(string(table)) {
		var p processEntry
		var state string
		if _, err := fmt.Sscan(line, &p.id, &p.parent, &state); err == nil {
			p.state, p.isZombie = state[0], state[0] == 'Z'
			if p.state == 'I' { // asleep for more than 20 seconds
				p.state = asleep
			}
			all = append(all, p)
		}
	}
	return all
}

// hasEnvironment returns false. Reading another process's environment is implemented only for Linux.
func hasEnvironment(int, string) bool { return false }

// ignoresSignal returns false. Reading a process's ignored signals is implemented only for Linux.
func ignoresSignal(int, syscall.Signal) bool { return false }

// terminateWithParent returns nil. Signalling a child when this process dies is implemented only for Linux.
func terminateWithParent() *syscall.SysProcAttr { return nil }
