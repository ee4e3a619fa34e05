//go:build failpoints

package simulation

import (
	"testing"
	"time"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/soak"
)

// Each of three nodes stores every partition, and so estimates where a page ends from its own key index.
func TestListingsAreCorrectWhenPageEndHintIsWrong(t *testing.T) {
	seed := soak.Seed(t)
	failpoint.Set(t, failpoint.MisjudgePageEnd)
	runSim(t, func(c *cluster) {
		c.startAll("a", "b", "c")
		c.join("b", "a")
		c.join("c", "a")

		w := newWorkload(c, workInterval, "a", "b", "c")
		keys := startListingWorkload(w, seed, 200)
		time.Sleep(2 * time.Minute)
		w.halt()
		keys.check()
	})
}
