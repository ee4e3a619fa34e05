//go:build e2e

package chaos

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// TestPlantedIgnoredPauseIsCaught injects the same pause into correct nodes, and into nodes that look for no pauses.
func TestPlantedIgnoredPauseIsCaught(t *testing.T) {
	seed, program := soak.Seed(t), harness.Build(t, "failpoints")
	for name, env := range map[string][]string{"correct": nil, "planted": {"DHT_FAILPOINT=ignore pauses"}} {
		t.Run(name, func(t *testing.T) {
			fake := &fakeTest{T: t}
			defer fake.runCleanups()
			r := newRun(fake, &report{Seed: seed}, shape{
				nodes: 3, partitions: 64, durable: true, startTogether: true, program: program, failpointProgram: program, env: env,
			})
			t.Cleanup(func() { os.RemoveAll(r.dir) })
			r.workload.stop() // the fault has its own clients
			if r.settle() {
				r.inject(pauseFaults[0], true)
			}
			got := fmt.Sprint(r.Violations)
			if env == nil && len(r.Violations) > 0 || env != nil && !strings.Contains(got, executedAfterPause) {
				t.Errorf("got the violations %.500s", got)
			}
		})
	}
}
