package lock

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"runtime"
	"unsafe"

	"golang.org/x/sys/windows"

	"pipelinedht/cmd/dht/cli"
)

// lockStopHelp is the part of dht lock's help that describes supervise.
const lockStopHelp = `If it is
lost, COMMAND and its child processes are killed at once, since Windows has no SIGTERM. Ctrl-C goes to COMMAND.`

// supervise runs a command, and kills it with its descendants when ctx is done or this process dies. A job object
// holds them together.
func supervise(ctx context.Context, cmd *exec.Cmd) error {
	interrupts := make(chan os.Signal, 1) // the console sends Ctrl-C to the command too, and the lock must outlast it
	signal.Notify(interrupts, os.Interrupt)
	defer signal.Stop(interrupts)

	job, err := windows.CreateJobObject(nil, nil)
	if err != nil {
		return fmt.Errorf("create a job object: %w", err)
	}
	defer windows.CloseHandle(job)
	if err := setJobLimits(job, windows.JOB_OBJECT_LIMIT_KILL_ON_JOB_CLOSE); err != nil {
		return fmt.Errorf("set up a job object: %w", err)
	}

	if err := ctx.Err(); err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	// If this fails, as for a command that has already exited, only the command itself is killed.
	_ = cmd.Process.WithHandle(func(process uintptr) { _ = windows.AssignProcessToJobObject(job, windows.Handle(process)) })

	exited := make(chan error, 1)
	go func() { exited <- cmd.Wait() }()
	select {
	case <-ctx.Done():
		_ = windows.TerminateJobObject(job, cli.ExitError) // closing the job kills them too
		_ = cmd.Process.Kill()                             // it may have exited
		return <-exited
	case err := <-exited:
		_ = setJobLimits(job, 0) // as on Unix, what the command has left in the background goes on
		return err
	}
}

func setJobLimits(job windows.Handle, flags uint32) error {
	var limits windows.JOBOBJECT_EXTENDED_LIMIT_INFORMATION
	limits.BasicLimitInformation.LimitFlags = flags
	var pinner runtime.Pinner // the call takes the address as a number, so the stack must not hold limits
	pinner.Pin(&limits)
	defer pinner.Unpin()
	_, err := windows.SetInformationJobObject(job, windows.JobObjectExtendedLimitInformation,
		uintptr(unsafe.Pointer(&limits)), uint32(unsafe.Sizeof(limits)))
	return err
}
