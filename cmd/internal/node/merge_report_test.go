package node

import (
	"strings"
	"testing"
	"time"
)

func TestStatusCountsValuesThatAMergeReplaced(t *testing.T) {
	runSim(t, func(c *cluster) {
		for _, name := range []string{"a", "b", "c"} {
			c.open(name, withJoin("a:1", "b:1", "c:1"))
		}
		c.awaitOneCluster("a", "b", "c")
		c.awaitVoters([]string{"a", "b", "c"})
		c.putAll("b", []string{"k1", "k2"}, "first")
		if notes := strings.Join(c.status("b").Notes, "\n"); strings.Contains(notes, "merged") {
			t.Errorf("after joins without conflicts, the status notes: %s", notes)
		}

		c.kill("a")
		heal := c.cutOff("a", "b", "c")
		c.start("a", withJoin("a:1", "b:1", "c:1"))
		c.putAll("a", []string{"k1", "k2", "k3"}, "second")
		time.Sleep(time.Second)
		c.put("b", "k3", "third")
		heal()
		time.Sleep(20 * time.Second)
		c.awaitOneCluster("a", "b", "c")
		expectWords(t, strings.Join(c.status("b").Notes, "\n"), "a merged", "replaced 2 of", "dropped 1 of")
	})
}
