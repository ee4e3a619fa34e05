//go:build failpoints

package simulation

import (
	"strings"
	"testing"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/soak"
)

func TestPlantedFaultsInExpiryAreCaught(t *testing.T) {
	const maxRuns = 20 // a seed does not fix the scheduling
	for rule, want := range map[failpoint.Rule]string{
		failpoint.ExpireRenewed: "was extended in time",
		failpoint.ReviveExpired: "has come back",
		failpoint.ForgetBacklog: "still stores",
	} {
		t.Run(string(rule), func(t *testing.T) {
			failpoint.Set(t, rule)
			seed := soak.Seed(t)
			for i := range uint64(maxRuns) {
				if broken := failOverUnderBacklog(t, seed+i); broken != nil && strings.Contains(broken.Error(), want) {
					t.Logf("caught %d times by run %d", strings.Count(broken.Error(), want), i+1)
					return
				}
			}
			t.Errorf("not caught by %d runs", maxRuns)
		})
	}
}
