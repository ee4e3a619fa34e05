//go:build e2e

package cli_test

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"syscall"
	"testing"

	"pipelinedht/tests/harness"
)

// ignoredSignals returns the mask of ignored signals in the text of /proc/PID/status. It leaves out the real-time signals,
// because make ignores the two that the C library reserves, and env cannot reset those.
func ignoredSignals(t *testing.T, status string) uint64 {
	t.Helper()
	found := regexp.MustCompile(`SigIgn:\s*(\w+)`).FindStringSubmatch(status)
	if found == nil {
		t.Fatalf("got %q, want a process's status", status)
	}
	mask, err := strconv.ParseUint(found[1], 16, 64)
	must(t, err)
	return mask & (1<<31 - 1)
}

const hangupAndInterrupt = 1<<(syscall.SIGHUP-1) | 1<<(syscall.SIGINT-1)

// nohup ignores SIGHUP, and a script's "&" ignores SIGINT.
func TestCLILockPassesOnOnlyInheritedIgnoredSignals(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	for flag, want := range map[string]uint64{"": 0, "--ignore-signal=HUP,INT": hangupAndInterrupt} {
		r := harness.Shell(t, `env --default-signal `+flag+` "$0" lock k --addr "$1" -- cat /proc/self/status`, n.Address())
		if got := ignoredSignals(t, r.Stdout); got != want {
			t.Errorf("under env %s: the job ignores the signals %#x, want %#x", flag, got, want)
		}
	}
}

func TestCommandsKeepInheritedIgnoredSignals(t *testing.T) {
	t.Parallel()
	n := harness.StartSpec(t, harness.Spec{Name: "peer1", Prefix: []string{"env", "--ignore-signal=HUP,INT"}})
	serve, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", n.PID()))
	must(t, err)
	lock := harness.Shell(t, `env --ignore-signal=HUP,INT "$0" lock k --addr "$1" -- sh -c 'cat /proc/$PPID/status'`, n.Address())

	for command, status := range map[string]string{"serve": string(serve), "lock": lock.Stdout} {
		if got := ignoredSignals(t, status); got&hangupAndInterrupt != hangupAndInterrupt {
			t.Errorf("dht %s ignores the signals %#x, want SIGHUP and SIGINT among them", command, got)
		}
	}
}

func TestWriteBeyondFileSizeLimitFailsWithMessage(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1", "--partitions", "4")
	must(t, n.Put("k", "v"))
	r := harness.Shell(t, `ulimit -f 0; env --default-signal "$0" get k --addr "$1" >"$2/value"`, n.Address(), t.TempDir())
	harness.ExpectExit(t, r, 1, "file too large")
}
