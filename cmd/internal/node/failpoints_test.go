//go:build failpoints

package node

import (
	"math/rand/v2"
	"testing"
	"time"

	"pipelinedht/partition/replica"
	"pipelinedht/tests/harness"
)

// TestLongPlantedFaultsAreCaught leaves out one rule at a time on which expiry, feeds or waiting rest.
// Clients must notice. Package replica has such a test for all rules of the copy protocol.
func TestLongPlantedFaultsAreCaught(t *testing.T) { // alone, because the whole process leaves the rule out
	const maxRuns = 60 // the test ends at the first run that catches the fault, so a high bound costs nothing
	for _, rule := range []string{"own time", "give closed", "wake nobody"} {
		t.Run(rule, func(t *testing.T) {
			s := harness.Seed(t)
			for i := range uint64(maxRuns) {
				if wrong := runWithout(t, rule, s+i); len(wrong) > 0 {
					t.Logf("caught by run %d: %s", i+1, wrong[0])
					return
				}
			}
			t.Errorf("not caught by %d runs", maxRuns)
		})
	}
}

// runWithout returns what clients find wrong while nodes are killed, join and leave, and leave a rule out.
func runWithout(t *testing.T, rule string, seed uint64) (wrong []string) {
	dir := memoryDir(t)
	violations := runSimUnchecked(t, func(c *cluster) {
		c.maxClockOffset = 5 * time.Minute
		c.clockOffsets["n4"] = 2 * c.maxClockOffset // it joins while clients use the others, and by its own time their values have ended
		names := numbered("n", 4)
		m := startMachines(c, dir, names...)
		for _, name := range names[1:3] {
			c.join(name, "n1")
		}
		if err := replica.EnableFailpoint(rule); err != nil {
			t.Fatal(err)
		}
		defer replica.EnableFailpoint("")
		w := startWorkload(c, seed, workInterval, names[:3]...)
		r := rand.New(rand.NewPCG(seed, 700))
		for range 3 {
			c.join("n4", "n1")
			time.Sleep(20 * time.Second)
			victim := names[r.IntN(3)]
			start := m.kill([]string{victim})
			time.Sleep(10 * time.Second)
			start(victim)
			c.awaitReady(c.node(victim))
			c.leave("n4")
		}
		wrong = w.finish()
	})
	for _, violation := range violations {
		wrong = append(wrong, violation.String())
	}
	return wrong
}
