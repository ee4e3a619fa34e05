package chaos

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"pipelinedht/tests/harness"
)

// fakeTest is the harness.T of a run that is expected to fail. It captures the failure and the log, so that the real
// test can inspect them.
type fakeTest struct {
	harness.T
	failed   bool
	output   strings.Builder
	cleanups []func()
}

func (t *fakeTest) Helper()          {}
func (t *fakeTest) Failed() bool     { return t.failed }
func (t *fakeTest) Cleanup(f func()) { t.cleanups = append(t.cleanups, f) }

func (t *fakeTest) Logf(format string, args ...any) { fmt.Fprintf(&t.output, format+"\n", args...) }

func (t *fakeTest) Errorf(format string, args ...any) {
	t.failed = true
	t.Logf(format, args...)
}

// runCleanups runs the cleanups in reverse order, as package testing does.
func (t *fakeTest) runCleanups() {
	for _, v := range slices.Backward(t.cleanups) {
		v()
	}
}

func TestRunFailsWithTooLittleTraffic(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := &fakeTest{T: t}
		r := &run{report: new(report), t: fake, workload: newWorkload(1)}
		if r.awaitTraffic("before a fault") {
			t.Error("the run continues without traffic")
		}
		if !fake.failed || len(r.Violations) != 1 || !strings.Contains(fake.output.String(), "rejected: too little traffic before a fault") {
			t.Errorf("failed: %t; violations %q; log %q", fake.failed, r.Violations, fake.output.String())
		}
	})
}
