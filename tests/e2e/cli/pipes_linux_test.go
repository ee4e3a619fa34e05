//go:build e2e

package cli_test

import (
	"path/filepath"
	"syscall"
	"testing"

	"pipelinedht/tests/harness"
)

// Client commands exit like other Unix commands when their output is closed, or on Ctrl-C.
func TestCLIHandlesClosedPipeAndInterrupt(t *testing.T) {
	t.Parallel()
	n := harness.Start(t, "peer1")
	harness.Load(t, harness.NumberedPairs("a rather long key, so that they fill more than a pipe: ", 2000), n)
	for _, line := range []string{`"$0" keys --addr "$1" | head -n1`, `"$0" status -o json --addr "$1" | head -c1`} {
		if r := harness.Shell(t, line, n.Address()); r.Exit != 0 || r.Stdout == "" || r.Stderr != "" {
			t.Errorf("%s: got exit status %d and %.80q, errors %q, want no error", line, r.Exit, r.Stdout, r.Stderr)
		}
	}
	// One Ctrl-C is enough while put reads its value from stdin. A FIFO that is also open for writing never ends.
	interrupted := `mkfifo "$2" && timeout --foreground --preserve-status -s INT 0.3 "$0" put k --addr "$1" <>"$2"`
	if r := harness.Shell(t, interrupted, n.Address(), filepath.Join(t.TempDir(), "stdin")); r.Exit != 128+int(syscall.SIGINT) {
		t.Errorf("a put without its value, interrupted: got exit status %d and %q", r.Exit, r.Stderr)
	}
}
