package harness

import (
	"bytes"
	"context"
	"errors"
	"os/exec"
	"strings"
	"time"
)

// Result is the exit status and output of a command.
type Result struct {
	Exit           int // exit status; -1 if killed by a signal
	Stdout, Stderr string
}

// execTimeout is longer than any command of a test takes.
const execTimeout = 60 * time.Second

// Exec runs the binary with args and stdin, and waits for it to exit.
func Exec(t T, stdin string, args ...string) Result {
	t.Helper()
	return ExecWithTimeout(t, execTimeout, stdin, args...)
}

func ExecWithTimeout(t T, timeout time.Duration, stdin string, args ...string) Result {
	t.Helper()
	return execute(t, timeout, stdin, program, args...)
}

// Shell runs a line of sh, in which "$0" is the binary, and waits for it to exit.
func Shell(t T, line string, args ...string) Result {
	t.Helper()
	return execute(t, execTimeout, "", "sh", append([]string{"-c", line, program}, args...)...)
}

func execute(t T, timeout time.Duration, stdin, name string, args ...string) Result {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	cmd := exec.CommandContext(ctx, name, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdin = strings.NewReader(stdin)
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	cmd.Env = environment()
	cmd.SysProcAttr = dieWithParent()

	err := cmd.Run()
	var exit *exec.ExitError
	if err != nil && !errors.As(err, &exit) {
		t.Fatalf("%s %s: %v", name, strings.Join(args, " "), err)
	}
	if ctx.Err() != nil {
		t.Fatalf("%s %s: still running after %v\n%s%s", name, strings.Join(args, " "), timeout, &stdout, &stderr)
	}
	return Result{Exit: cmd.ProcessState.ExitCode(), Stdout: stdout.String(), Stderr: stderr.String()}
}
