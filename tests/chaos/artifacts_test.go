//go:build e2e

package chaos

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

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
