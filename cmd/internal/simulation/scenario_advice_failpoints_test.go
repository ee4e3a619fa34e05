//go:build failpoints

package simulation

import (
	"testing"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/soak"
)

func TestPlantedFaultsInAdviceAreCaught(t *testing.T) { // not parallel: a failpoint affects the whole process
	const maxRuns = 200 // the test ends at the first run that catches the fault
	traits := map[failpoint.Rule][]string{
		failpoint.HideImports:     {"a joiner with keys"},
		failpoint.JoinFullCluster: {"a joiner with keys", "a full cluster"},
		failpoint.JoinRecovering:  {"a recovery"},
	}

	for rule, names := range traits {
		t.Run(string(rule), func(t *testing.T) {
			seed := soak.Seed(t)
			failpoint.Set(t, rule)
			for i := range uint64(maxRuns) {
				if violation := runMishapsAlone(t, worldWith(seed+i, names...)); violation != nil {
					t.Logf("caught by run %d: %v", i+1, violation)
					return
				}
			}
			t.Errorf("not caught by %d runs", maxRuns)
		})
	}
}
