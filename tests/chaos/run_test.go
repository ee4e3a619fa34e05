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

// fakeTest stands for the test of a run that must fail. The run's failure does not fail the real test, which
// looks at the messages.
type fakeTest struct {
	harness.T
	failed bool
	said   strings.Builder
	ends   []func()
}

func (t *fakeTest) Helper()          {}
func (t *fakeTest) Failed() bool     { return t.failed }
func (t *fakeTest) Cleanup(f func()) { t.ends = append(t.ends, f) }

func (t *fakeTest) Logf(format string, args ...any) { fmt.Fprintf(&t.said, format+"\n", args...) }

func (t *fakeTest) Errorf(format string, args ...any) {
	t.failed = true
	t.Logf(format, args...)
}

// end runs the functions that run at the end of a test.
func (t *fakeTest) end() {
	for i := len(t.ends) - 1; i >= 0; i-- {
		t.ends[i]()
	}
}

func TestARunWithTooLittleTrafficFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		of := &fakeTest{T: t}
		r := &run{report: new(report), t: of, traffic: newTraffic(1)}
		if r.busy("before a fault") {
			t.Error("it goes on")
		}
		if !of.failed || len(r.Violations) != 1 || !strings.Contains(of.said.String(), "rejected: too little traffic before a fault") {
			t.Errorf("failed: %t; violations %q; it says %q", of.failed, r.Violations, of.said.String())
		}
	})
}

func TestAFailingRunKeepsItsEvidence(t *testing.T) {
	t.Parallel()
	of := &fakeTest{T: t}
	r := newRun(of, &report{Seed: 4711}, shape{nodes: 1, durable: true, partitions: 64})
	t.Cleanup(func() { os.RemoveAll(r.dir) })
	r.busy("before the end")
	r.traffic.stop()
	r.violation("something that must not be")
	r.keep()
	of.end()
	if said := of.said.String(); !strings.Contains(said, "repeat with SEED=4711; logs, data and history are in "+r.dir) {
		t.Errorf("it does not say how to repeat it, and where the evidence is: %s", said)
	}
	history, err := os.ReadFile(filepath.Join(r.dir, "history.json"))
	all, _ := r.traffic.history.Size()
	if kept := strings.Count(string(history), "\n"); err != nil || kept != all || all == 0 {
		t.Errorf("history: %d of %d operations, %v", kept, all, err)
	}
	for _, evidence := range []string{"peer1.log", "peer1-dht-ring.txt", "peer1/store/*.log"} {
		if files, err := filepath.Glob(filepath.Join(r.dir, evidence)); err != nil || len(files) == 0 {
			t.Errorf("%s: nothing is kept: %v", evidence, err)
		}
	}
}

func TestARunThatFindsNothingLeavesNothing(t *testing.T) {
	of := &fakeTest{T: t}
	dir := runDir(of, 1)
	of.end()
	if _, err := os.Stat(dir); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("%s is still there: %v", dir, err)
	}
}
