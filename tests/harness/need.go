package harness

import (
	"os"
	"os/exec"
	"strings"
)

// Skipper is a test that can be skipped.
type Skipper interface {
	T
	Skipf(format string, args ...any)
}

// IsStrict reports whether a missing program fails a test. Only .ci/run asks for that. Hosted CI systems set CI, but do
// not have all the programs.
func IsStrict() bool { return os.Getenv("DHTTEST_STRICT") != "" }

// Need skips the test unless all these programs are installed. In .ci/run it fails the test instead: .ci/install installs
// every program that a test needs, so a skip there would hide that the test never runs.
func Need(t Skipper, programs ...string) {
	t.Helper()
	for _, program := range programs {
		_, err := exec.LookPath(program)
		switch {
		case err == nil:
		case IsStrict():
			t.Fatalf("%v: CI must install it, see .ci/install", err)
		default:
			t.Skipf("%v: install it to run this test", err)
		}
	}
}

// NeedPermission runs the probe command, which attempts a privileged action. If the probe fails, the test is skipped,
// even in .ci/run, with the message "not permitted to <to>". Call Need first for any program that the probe starts, or a
// missing program will be mistaken for a missing permission.
func NeedPermission(t Skipper, to string, probe ...string) {
	t.Helper()
	Need(t, probe[0])
	if out, err := exec.Command(probe[0], probe[1:]...).CombinedOutput(); err != nil {
		t.Skipf("not permitted to %s: %s: %v: %s", to, strings.Join(probe, " "), err, out)
	}
}
