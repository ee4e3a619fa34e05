package lock

import (
	"bytes"
	"fmt"
	"os"
	"strconv"
	"strings"
	"syscall"
)

// Positions in /proc/PID/stat, counted from the field after the name.
const stateField, parentField, threadsField, startField = 0, 1, 17, 19

// listProcesses returns all visible processes.
func listProcesses() (all []processEntry) {
	entries, _ := os.ReadDir("/proc") // on error, no descendants are found
	for _, entry := range entries {
		id, err := strconv.Atoi(entry.Name())
		if err != nil {
			continue
		}

		stat, _ := os.ReadFile("/proc/" + entry.Name() + "/stat")                 // empty if the process has exited
		fields := strings.Fields(string(stat[bytes.LastIndexByte(stat, ')')+1:])) // the name may contain anything
		if len(fields) > startField {
			parent, _ := strconv.Atoi(fields[parentField])
			started, _ := strconv.Atoi(fields[startField])
			state := fields[stateField][0] // of the main thread, which may have exited alone
			all = append(all, processEntry{id, parent, started, state, state == 'Z' && fields[threadsField] == "1"})
		}
	}
	return all
}

// hasEnvironment reports whether a process was started with an entry in its environment.
func hasEnvironment(id int, entry string) bool {
	threads, _ := os.ReadDir(fmt.Sprintf("/proc/%d/task", id))
	for _, thread := range threads {
		// Empty for another user's process, and for a thread that has exited.
		if environment, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%s/environ", id, thread.Name())); len(environment) > 0 {
			return bytes.Contains(environment, []byte(entry))
		}
	}
	return false
}

// ignoresSignal reports whether a process is known to ignore a signal.
func ignoresSignal(id int, s syscall.Signal) bool {
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", id)) // empty if the process has exited
	_, mask, _ := bytes.Cut(status, []byte("\nSigIgn:"))
	var ignored uint64
	_, err := fmt.Sscanf(string(mask), "%x", &ignored)
	return err == nil && ignored&(1<<(s-1)) != 0
}

// terminateWithParent returns attributes that make the kernel send SIGTERM to the child if the thread that started it
// dies. The child may get the signal more than once, because it passes from one dying thread to the next.
func terminateWithParent() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Pdeathsig: syscall.SIGTERM}
}
