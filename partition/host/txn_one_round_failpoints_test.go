//go:build failpoints

package host

import (
	"testing"

	"pipelinedht/partition/failpoint"
)

func TestLogLossTearsReadThatTrustsCommitOfAnotherPrimary(t *testing.T) {
	for rule, loss := range map[failpoint.Rule]string{
		failpoint.SettleAnyTerm:    "reset during the read",
		failpoint.SettleAnyProcess: "term repeated before the read",
	} {
		t.Run(string(rule), func(t *testing.T) {
			failpoint.Set(t, rule)
			if got := logLosses[loss].readAcrossTransaction(t); got != "old new" {
				t.Errorf("read %q, want half of the transaction", got)
			}
		})
	}
}
