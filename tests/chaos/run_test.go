package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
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
	for i := len(t.cleanups) - 1; i >= 0; i-- {
		t.cleanups[i]()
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

func TestRunKeepsArtifactsOnFailure(t *testing.T) {
	t.Parallel()
	fake := &fakeTest{T: t}
	r := newRun(fake, &report{Seed: 4711}, shape{nodes: 1, durable: true, partitions: 64})
	t.Cleanup(func() { os.RemoveAll(r.dir) })
	r.awaitTraffic("before the end")
	r.workload.stop()
	r.violation("a planted violation")
	r.saveArtifacts()
	fake.runCleanups()
	if output := fake.output.String(); !strings.Contains(output, "repeat with SEED=4711; logs, data and history are in "+r.dir) {
		t.Errorf("the log lacks the seed or the artifacts' directory: %s", output)
	}
	history, err := os.ReadFile(filepath.Join(r.dir, "history.json"))
	all, _ := r.workload.history.Size()
	if kept := strings.Count(string(history), "\n"); err != nil || kept != all || all == 0 {
		t.Errorf("history: %d of %d operations, %v", kept, all, err)
	}
	for _, pattern := range []string{"peer1.log", "peer1-dht-ring.txt", "peer1/store/*.log"} {
		if files, err := filepath.Glob(filepath.Join(r.dir, pattern)); err != nil || len(files) == 0 {
			t.Errorf("%s: nothing is kept: %v", pattern, err)
		}
	}
}

func TestRunRemovesArtifactsOnSuccess(t *testing.T) {
	fake := &fakeTest{T: t}
	dir := runDir(fake, 1)
	fake.runCleanups()
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is still there: %v", dir, err)
	}
}
