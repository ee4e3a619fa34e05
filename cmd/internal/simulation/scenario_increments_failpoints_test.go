//go:build failpoints

package simulation

import (
	"errors"
	"testing"

	"pipelinedht/partition/failpoint"
)

func TestPlantedFaultsInIncrementsAreCaught(t *testing.T) {
	for rule, run := range map[failpoint.Rule]func(*testing.T) (restorePointStats, error){
		failpoint.SkipJournal:    pointAfterOldDelete,
		failpoint.OmitDeletes:    pointAfterOldDelete,
		failpoint.TrustPositions: pointAfterRollback,
	} {
		t.Run(string(rule), func(t *testing.T) {
			failpoint.Set(t, rule)
			if _, err := run(t); !errors.Is(err, errWrongPoint) {
				t.Errorf("not caught: %v", err)
			}
		})
	}
}

func pointAfterOldDelete(t *testing.T) (cost restorePointStats, err error) {
	runSim(t, func(c *cluster) {
		c.partitions = 1
		c.start("a")
		c.put("a", "k", contentOf("v"))
		ch := c.newBackupChain("")
		ch.mustAdd("a")
		c.del("a", "k")
		c.outrunLogs("a")
		cost, err = ch.add("a")
	})
	return cost, err
}
