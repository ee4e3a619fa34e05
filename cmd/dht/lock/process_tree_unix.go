//go:build unix

package lock

import (
	"maps"
	"os"
	"syscall"
	"time"
)

// processTree is a process and those of its descendants that a scan has found, by process ID.
//
// A process group would be simpler. But a command in a group of its own cannot use the terminal, and misses the
// signals for the group of dht.
type processTree map[int]*os.Process

// scan drops the processes that have exited, and adds the descendants of the others.
func (t processTree) scan() {
	maps.DeleteFunc(t, func(_ int, p *os.Process) bool { return p.Signal(syscall.Signal(0)) != nil })
	if len(t) == 0 {
		return
	}

	all := listProcesses()
	for found := true; found; {
		found = false
		for _, p := range all {
			if t[p.parent] != nil && t[p.id] == nil {
				t[p.id], _ = os.FindProcess(p.id) // never fails on Unix
				found = true
			}
		}
	}

	for _, p := range all {
		if p.isZombie { // in a container, nobody may ever wait for it
			delete(t, p.id)
		}
	}
}

// stop sends SIGTERM to all processes and waits for them. It kills those that are left after killDelay.
func (t processTree) stop() {
	t.scan()
	t.signal(syscall.SIGTERM)
	for deadline := time.Now().Add(killDelay); len(t) > 0 && time.Now().Before(deadline); t.scan() {
		time.Sleep(50 * time.Millisecond)
	}
	t.signal(syscall.SIGKILL)
}

func (t processTree) signal(s os.Signal) {
	for _, p := range t {
		_ = p.Signal(s) // it may have exited
	}
}

// processEntry is a row of the system's process table.
type processEntry struct {
	id, parent int
	isZombie   bool
}
