//go:build failpoints

package node

import (
	"errors"
	"testing"

	"pipelinedht/partition/replica"
	"pipelinedht/tests/harness"
)

func TestPlantedFaultsInIncrementsAreCaught(t *testing.T) {
	for rule, run := range map[string]func(*testing.T) (point, error){
		string(replica.SkipJournal):    pointAfterOldDelete,
		string(replica.OmitDeletes):    pointAfterOldDelete,
		string(replica.TrustPositions): pointAfterRollback,
	} {
		t.Run(rule, func(t *testing.T) {
			harness.Must(t, enableFailpoint(rule))
			defer enableFailpoint("")
			if _, err := run(t); !errors.Is(err, errWrongPoint) {
				t.Errorf("not caught: %v", err)
			}
		})
	}
}

func pointAfterOldDelete(t *testing.T) (cost point, err error) {
	runSim(t, func(c *cluster) {
		c.partitions = 1
		c.start("a")
		c.put("a", "k", contentOf("v"))
		ch := c.newChain("")
		ch.mustAdd("a")
		c.del("a", "k")
		c.outrunLogs("a")
		cost, err = ch.add("a")
	})
	return cost, err
}
