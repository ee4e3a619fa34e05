package harness

import (
	"errors"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// Process is a child process. err may be read once exited is closed.
type Process struct {
	cmd    *exec.Cmd
	exited chan struct{}
	err    error
}

// StartProcess starts a command line. Its output goes to log; env is added to the test's environment.
func StartProcess(line, env []string, log *os.File) (*Process, error) {
	p := &Process{cmd: exec.Command(line[0], line[1:]...), exited: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr = log, log
	p.cmd.Env = append(environment(), env...)
	p.cmd.SysProcAttr = dieWithParent()
	if err := p.cmd.Start(); err != nil {
		return nil, err
	}
	go func() {
		p.err = p.cmd.Wait()
		close(p.exited)
	}()
	return p, nil
}

func (p *Process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return true
	}
}

// signal sends sig to the process. It returns nil if the process has already exited.
func (p *Process) signal(sig os.Signal) error {
	if err := p.cmd.Process.Signal(sig); err != nil && !errors.Is(err, os.ErrProcessDone) {
		return err
	}
	return nil
}

// waitFor reports whether the process exited within d.
func (p *Process) waitFor(d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-p.exited:
		return true
	case <-timer.C:
		return false
	}
}

func (p *Process) PID() int { return p.cmd.Process.Pid }

// Wait waits for the process to exit, and returns its exit status; -1 if it was killed.
func (p *Process) Wait() int {
	<-p.exited
	return p.cmd.ProcessState.ExitCode()
}

// Terminate sends SIGTERM and waits for the process to exit. It sends SIGKILL after exitTimeout.
func (p *Process) Terminate() {
	_ = p.signal(syscall.SIGTERM) // Kill below covers a failed signal
	if !p.waitFor(exitTimeout) {
		p.Kill()
	}
}

// Kill sends SIGKILL and waits for the process to exit.
func (p *Process) Kill() {
	_ = p.signal(syscall.SIGKILL)
	<-p.exited
}

// environment is this process's environment, without the variables that configure a node.
func environment() []string {
	var env []string
	for _, kv := range os.Environ() {
		if !strings.HasPrefix(kv, "DHT_") && !strings.HasPrefix(kv, "GOGC=") {
			env = append(env, kv)
		}
	}
	return append(env, "GORACE=halt_on_error=1")
}
