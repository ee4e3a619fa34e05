//go:build failpoints

package host

import (
	"strings"
	"testing"

	"pipelinedht/partition/failpoint"
)

func TestWatchSimulationDetectsInjectedBugs(t *testing.T) {
	for rule, want := range map[failpoint.Rule]string{
		failpoint.ShareWithGap:   "lost event",
		failpoint.ShareStale:     "step back",
		failpoint.SkipDropped:    "lost event",
		failpoint.ResumeAtImport: "lost event",
	} {
		t.Run(string(rule), func(t *testing.T) {
			failpoint.Set(t, rule)
			for seed := range uint64(50) { // a seed does not fix the scheduling
				violation := simulateWatchers(t, seed)
				if strings.HasPrefix(violation, want) {
					t.Logf("history %d: %s", seed, violation)
					return
				}
			}
			t.Errorf("no history has a %s", want)
		})
	}
}
