//go:build e2e

package runbook_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

const restartDelay = 300 * time.Millisecond

// unit supervises a command like the systemd units in deploy/: it restarts the command after any exit except a usage
// error.
type unit struct {
	t       *testing.T
	program string
	args    []string
	env     map[string]string // a change takes effect at the next start
	logFile *os.File
	process atomic.Pointer[harness.Process] // the latest process

	mayDiverge bool // the test makes partition maps diverge on purpose

	// end receives the function that terminates the process, and ended is closed when supervise returns. Both are nil
	// while the unit is stopped.
	end   chan func(*harness.Process)
	ended chan struct{}
}

func newUnit(t *testing.T, name string, env map[string]string, args ...string) *unit {
	logFile, err := os.Create(filepath.Join(harness.Dir(t, "unit"), name+".log"))
	must(t, err)
	u := &unit{t: t, program: harness.Program(), args: args, env: env, logFile: logFile}

	t.Cleanup(func() {
		u.powerOff()
		logFile.Close()
		log := u.log()
		if strings.Contains(log, "panic: ") || strings.Contains(log, "fatal error: ") {
			t.Errorf("%s has crashed", name)
		}
		if !u.mayDiverge && strings.Contains(log, harness.DivergedMessage) {
			t.Errorf("%s has logged %q", name, harness.DivergedMessage)
		}
		if t.Failed() {
			t.Logf("end of the log of %s:\n%s", name, log[max(0, len(log)-2000):])
		}
	})
	return u
}

func (u *unit) start() {
	var env []string
	for name, value := range u.env {
		env = append(env, name+"="+value)
	}
	u.end = make(chan func(*harness.Process), 1)
	u.ended = make(chan struct{})
	go u.supervise(append([]string{u.program}, u.args...), env)
}

func (u *unit) supervise(line, env []string) {
	defer close(u.ended)
	for len(u.end) == 0 {
		p, err := harness.StartProcess(line, env, u.logFile)
		if err != nil {
			u.t.Error(err)
			return
		}
		u.process.Store(p)
		exited := make(chan int, 1)
		go func() { exited <- p.Wait() }()

		select {
		case end := <-u.end:
			end(p)
			return
		case status := <-exited:
			if status == harness.ExitUsage {
				u.t.Errorf("%q has given up for good", line)
				return
			}
			time.Sleep(restartDelay)
		}
	}
}

func (u *unit) stop() { u.endBy((*harness.Process).Terminate) }

func (u *unit) powerOff() { u.endBy((*harness.Process).Kill) }

func (u *unit) endBy(end func(*harness.Process)) {
	if !u.isActive() {
		return
	}
	u.end <- end
	<-u.ended
	u.end = nil
	u.ended = nil
}

// whileFrozen runs f while the process is suspended, so that its files do not change.
func (u *unit) whileFrozen(f func()) {
	pid := u.process.Load().PID()
	must(u.t, syscall.Kill(pid, syscall.SIGSTOP))
	f()
	must(u.t, syscall.Kill(pid, syscall.SIGCONT))
}

func (u *unit) isActive() bool { return u.end != nil }

func (u *unit) log() string {
	text, err := os.ReadFile(u.logFile.Name())
	must(u.t, err)
	return string(text)
}

func (u *unit) awaitLog(text string) {
	u.t.Helper()
	harness.Await(u.t, waitTimeout, "the log has the line", func() error {
		if !strings.Contains(u.log(), text) {
			return fmt.Errorf("%s lacks %q", u.logFile.Name(), text)
		}
		return nil
	})
}
