//go:build unix

package lock

import (
	"context"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"slices"
	"syscall"

	"pipelinedht/cmd/dht/term"
)

// lockStopHelp is the platform-specific part of dht lock's help: how COMMAND is stopped and signalled.
const lockStopHelp = `If the lock
is lost, COMMAND and its child processes get SIGTERM, and are killed 5 seconds later. Signals are forwarded to COMMAND.
If SIGTERM ends COMMAND, its remaining children are stopped in the same way before the lock is released.`

// supervise runs a command, and stops it when ctx is done. It also stops the command's descendants, because a
// terminated shell script would leave its current child running without the lock.
//
// Signals are forwarded to the command, except for Ctrl-C and Ctrl-\ in a terminal. The command receives those
// directly, and many programs skip their cleanup on a second signal.
func supervise(ctx context.Context, cmd *exec.Cmd) error {
	fromTerminal := []os.Signal{syscall.SIGINT, syscall.SIGQUIT}
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, append(fromTerminal, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2)...)
	defer signal.Stop(signals)

	hasTerminal := term.HasControllingTerminal()
	if err := ctx.Err(); err != nil {
		return err
	}

	runtime.LockOSThread() // Pdeathsig fires when the thread that started the command exits
	defer runtime.UnlockOSThread()
	cmd.SysProcAttr = terminateWithParent()
	if err := cmd.Start(); err != nil {
		return err
	}

	tree := processTree{cmd.Process.Pid: cmd.Process}
	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()

	for {
		select {
		case s := <-signals:
			if s == syscall.SIGTERM {
				tree.scan() // find the children now; they are reparented when the command exits
			}
			if !hasTerminal || !slices.Contains(fromTerminal, s) {
				_ = cmd.Process.Signal(s) // the command may have exited
			}
		case <-ctx.Done():
			tree.stop()
			return <-exited
		case err := <-exited:
			tree.stop()
			return err
		}
	}
}
