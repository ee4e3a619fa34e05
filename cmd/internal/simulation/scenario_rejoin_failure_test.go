package simulation

import (
	"testing"
	"time"
)

// An operator's failed join is final only for a stranger. The cluster expects a member back, however its join began.
func TestMemberRejoinsByItselfAfterOperatorsJoinHasFailed(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b", "x")
		c.put("a", "k", "v")
		time.Sleep(longRunning)
		c.kill("x")
		c.awaitStatus("x has been down")

		c.open("x")
		c.failJoinThatIsAddedLate()
		if failed := c.node("x").State().Get().FailedJoins; len(failed) > 0 {
			t.Errorf("x has given up the joins %v, want it to try again", failed)
		}
		time.Sleep(20 * time.Second)
		c.expectPeers("a", "b", "x")
		c.expect("k", "v", "x")
	})
}
