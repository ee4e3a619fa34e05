//go:build failpoints

package simulation

import (
	"testing"
	"time"

	"pipelinedht/partition/failpoint"
	"pipelinedht/tests/soak"
)

// Listings also depend on checks of leases, uncommitted writes and intents. Package replica tests the bugs planted
// there.
func TestPlantedFaultsInKeyIndexAreCaught(t *testing.T) {
	for bug, run := range map[failpoint.Rule]func(c *cluster, dir string, seed uint64) *listingWorkload{
		failpoint.TrustPartialIndex:   crashThroughBuild,
		failpoint.SkipIndexOnTransfer: listAfterTransfers,
	} {
		t.Run(string(bug), func(t *testing.T) {
			seed, dir := soak.Seed(t), memoryDir(t)
			failpoint.Set(t, bug)
			runSim(t, func(c *cluster) {
				wrong := run(c, dir, seed).wrong
				if len(wrong) == 0 {
					t.Error("not caught")
					return
				}
				t.Logf("caught %d times: %s", len(wrong), wrong[0])
			})
		})
	}
}

// listAfterTransfers moves all keys to a node whose index is built already.
func listAfterTransfers(c *cluster, _ string, seed uint64) *listingWorkload {
	c.startAll("a", "b", "c", "d")
	for _, name := range []string{"b", "c", "d"} {
		c.join(name, "a")
	}
	w := newWorkload(c, workInterval, "b")
	keys := startListingWorkload(w, seed, 100)
	time.Sleep(time.Second)
	for _, name := range []string{"a", "c", "d"} {
		c.leave(name)
	}
	time.Sleep(20 * time.Second)
	w.halt()
	return keys
}
