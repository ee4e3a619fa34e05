package tests

import (
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

// serveAndStop writes and reads through a node, and stops it.
func serveAndStop(t *testing.T, n *harness.Node) {
	t.Helper()
	pairs := harness.Numbered("key", 50)
	harness.Load(t, pairs, n)
	harness.Verify(t, pairs, n)
	must(t, n.Stop())
}

// A log whose reader has gone, is stuck or never existed must not kill or block the node, nor its graceful shutdown.
func TestLogWithoutReaderDoesNotBlockNode(t *testing.T) {
	t.Parallel()
	pipe := func(t *testing.T) (reader, writer *os.File) {
		reader, writer, err := os.Pipe()
		must(t, err)
		t.Cleanup(func() { reader.Close(); writer.Close() })
		return reader, writer
	}
	t.Run("the reader has gone", func(t *testing.T) {
		t.Parallel()
		reader, writer := pipe(t)
		n := harness.StartSpec(t, harness.Spec{Name: "peer1", Output: writer})
		writer.Close()
		reader.Close()
		serveAndStop(t, n)
	})
	t.Run("the reader is stuck", func(t *testing.T) {
		t.Parallel()
		_, writer := pipe(t)
		size, err := unix.FcntlInt(writer.Fd(), unix.F_GETPIPE_SZ, 0)
		must(t, err)
		_, err = writer.Write(make([]byte, size)) // fills the pipe
		must(t, err)
		serveAndStop(t, harness.StartSpec(t, harness.Spec{Name: "peer1", Output: writer}))
	})
	for name, redirect := range map[string]string{"closed": "<&- >&- 2>&-", "on a full disk": ">/dev/full 2>&1"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			prefix := []string{"sh", "-c", `exec "$@" ` + redirect, "sh"}
			serveAndStop(t, harness.StartSpec(t, harness.Spec{Name: "peer1", Durable: true, Prefix: prefix}))
		})
	}
}

// Supervisors and log rotation send such signals. Without a terminal, none of them stops the node.
func TestSignalsOtherThanTermAndIntAreIgnored(t *testing.T) {
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Prefix: []string{"setsid"}})
	must(t, n.Put("k", "v"))
	for _, s := range []syscall.Signal{syscall.SIGHUP, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGPIPE, syscall.SIGALRM,
		syscall.SIGTTOU, syscall.SIGWINCH, syscall.SIGCONT, syscall.SIGXFSZ} {
		must(t, syscall.Kill(n.PID(), s))
		time.Sleep(20 * time.Millisecond) // lets the signal be delivered
		if got, _, err := n.Get("k"); err != nil || got != "v" {
			t.Fatalf("after %v: got %q, %v, want v", s, got, err)
		}
	}
	must(t, n.Stop())
}

// timeout(1), and wrappers that forward what the terminal has already sent, deliver the same signal twice.
func TestGracefulShutdownSurvivesSecondSignal(t *testing.T) {
	t.Parallel()
	for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT} {
		nodes := harness.Cluster(t, 2)
		pid := nodes[0].PID()
		must(t, syscall.Kill(pid, s))
		nodes[0].AwaitLog("peer1 stops")
		_ = syscall.Kill(pid, s) // an error means that it has stopped already
		if err := nodes[0].WaitStopped(); err != nil {
			t.Errorf("%v twice: %v", s, err)
		}
	}
}

// openTerminal opens a pseudo-terminal. It returns the master, and the path of the device that a program runs on.
func openTerminal(t *testing.T) (screen *os.File, path string) {
	t.Helper()
	screen, err := os.OpenFile("/dev/ptmx", os.O_RDWR|unix.O_NOCTTY, 0)
	must(t, err)
	t.Cleanup(func() { screen.Close() })
	must(t, unix.IoctlSetPointerInt(int(screen.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(screen.Fd()), unix.TIOCGPTN)
	must(t, err)
	return screen, fmt.Sprintf("/dev/pts/%d", number)
}

func TestGracefulShutdownOnTerminalHangup(t *testing.T) {
	t.Parallel()
	screen, path := openTerminal(t)
	onTerminal := func(ignoring string) []string {
		// Under nohup the tests would pass an ignored SIGHUP on to the node.
		return []string{"env", "--default-signal=HUP", "sh", "-c", ignoring + `exec setsid --ctty "$@" <` + path + ` >` + path + ` 2>&1`, "sh"}
	}
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Prefix: onTerminal("")})
	must(t, n.Put("k", "v"))
	must(t, screen.Close())
	must(t, n.WaitStopped())

	screen, path = openTerminal(t)
	n = harness.StartSpec(t, harness.Spec{Name: "peer1", Prefix: onTerminal("trap '' HUP; ")}) // as nohup does
	must(t, screen.Close())
	serveAndStop(t, n)
}

// Client commands exit like other Unix commands when their output is closed, or on Ctrl-C.
func TestCLIHandlesClosedPipeAndInterrupt(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	harness.Load(t, harness.Numbered("a rather long key, so that they fill more than a pipe: ", 2000), n)
	for _, line := range []string{`"$0" keys --addr "$1" | head -n1`, `"$0" status -o json --addr "$1" | head -c1`} {
		if r := harness.Shell(t, line, n.Address()); r.Exit != 0 || r.Stdout == "" || r.Stderr != "" {
			t.Errorf("%s: got exit status %d and %.80q, errors %q, want no error", line, r.Exit, r.Stdout, r.Stderr)
		}
	}
	// One Ctrl-C is enough while put reads its value from stdin.
	interrupted := `sleep 1 | timeout --foreground --preserve-status -s INT 0.3 "$0" put k --addr "$1"`
	if r := harness.Shell(t, interrupted, n.Address()); r.Exit != 128+int(syscall.SIGINT) {
		t.Errorf("a put without its value, interrupted: got exit status %d and %q", r.Exit, r.Stderr)
	}
}
