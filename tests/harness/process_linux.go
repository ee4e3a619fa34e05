package harness

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

// dieWithParent makes the kernel kill the child when the test process exits, even by a crash.
func dieWithParent() *syscall.SysProcAttr { return &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} }

// checkFrozen returns an error unless every thread of a process is stopped by a signal. Threads stop one by one, so
// the state of the main thread is not enough.
func checkFrozen(pid int) error {
	tasks := fmt.Sprintf("/proc/%d/task", pid)
	threads, err := os.ReadDir(tasks)
	if err != nil {
		return err
	}

	for _, thread := range threads {
		stat, err := os.ReadFile(filepath.Join(tasks, thread.Name(), "stat"))
		if err != nil {
			return err // the thread has exited, so the next call will not list it
		}
		// The format is "id (name) state …", and the name may contain any character. A stopped thread has state T, or
		// t if it is being traced.
		state := stat[bytes.LastIndexByte(stat, ')')+2]
		if state != 'T' && state != 't' {
			return fmt.Errorf("thread %s is in state %c", thread.Name(), state)
		}
	}
	return nil
}
