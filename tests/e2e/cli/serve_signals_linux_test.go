//go:build e2e

package cli_test

import (
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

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

// A node can receive the same signal twice, from timeout(1) or from a wrapper that forwards the terminal's signal.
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
