//go:build e2e

package limits_test

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"pipelinedht/tests/harness"
)

// TestFileDescriptorExhaustionIsSurvived checks that the node keeps serving open connections, and accepts new
// ones as soon as descriptors are free.
func TestFileDescriptorExhaustionIsSurvived(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	must(t, n.Put("k", "v")) // this connection stays open
	held, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", n.PID()))
	must(t, err)
	few := unix.Rlimit{Cur: uint64(len(held)) + 10, Max: uint64(len(held)) + 10}
	must(t, unix.Prlimit(n.PID(), unix.RLIMIT_NOFILE, &few, nil))
	var crowd []net.Conn
	for range 50 { // the kernel accepts them, the node cannot
		c, err := net.Dial("tcp", n.Address())
		must(t, err)
		crowd = append(crowd, c)
	}
	for range 20 {
		must(t, n.Put("k", "v"))
	}
	for _, c := range crowd {
		c.Close()
	}
	other := harness.NewClient(n.Address())
	defer other.Close()
	harness.Await(t, 30*time.Second, "others are served again", func() error { return other.Put("k", "w") })
}

// TestUlimitIsNotReportedAsCorruption starts a node under resource limits that are too low. It names the limit to
// raise, and its data is intact afterwards.
func TestUlimitIsNotReportedAsCorruption(t *testing.T) {
	t.Parallel()
	n := harness.StartDurable(t, "peer1")
	must(t, n.Put("k", "v"))
	must(t, n.Stop())
	for limit, remedy := range map[string]string{
		"ulimit -n 12": "raise the limit on open files",
		"ulimit -f 1":  "raise the limit on the size of files",
	} {
		got := harness.Shell(t, limit+`; exec "$0" "$@"`,
			"serve", "--name", "peer1", "--port", fmt.Sprint(n.Port), "--data-dir", n.DataDir)
		if got.Exit == 0 || !strings.Contains(got.Stderr, remedy) || strings.Contains(got.Stderr, "empty") {
			t.Errorf("%s: exit %d, %q; want a line that says %q", limit, got.Exit, got.Stderr, remedy)
		}
	}
	n.Restart()
	harness.VerifyValues(t, harness.Pairs{"k": "v"}, n)
}
