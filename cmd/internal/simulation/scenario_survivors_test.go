package simulation

import (
	"slices"
	"testing"
	"time"

	"pipelinedht/partition/admin"
)

// These tests check that a recovery ends with the keys of all survivors, whatever the empty replacements do.

func TestEmptyNodesJoinSurvivorOnlyWhenRecoveryIsComplete(t *testing.T) {
	runSim(t, func(c *cluster) {
		held, _ := c.recoverSurvivors()
		for _, name := range abc {
			c.open(name, joining("a", "b", "c", "e"))
		}
		time.Sleep(manyPolls)
		c.expectPeers("e")
		c.awaitNotReady("a", "once that cluster's recovery is complete")

		c.join("e", "d")
		c.acceptLoss("d")
		c.awaitOneCluster("a", "b", "c", "d", "e")
		c.expectAll(slices.Concat(held["d"], held["e"]), "v", "a")
	})
}

func TestSurvivorDoesNotLeaveItsKeysBehindOnReplacements(t *testing.T) {
	runSim(t, func(c *cluster) {
		held, _ := c.recoverSurvivors()
		c.startAll("a", "b")
		c.join("a", "e")
		c.join("b", "e")

		_, err := c.tryJoin("e", "d")
		errIs(t, err, admin.ErrConflict)
		expectWords(t, err, "dht join --addr d:1 e:1")
		c.expectPeers("a", "b", "e")

		c.join("d", "e")
		c.expectAll(slices.Concat(held["d"], held["e"]), "v", "a")
	})
}

func TestSurvivorThatIsRecoveredTwiceStillAwaitsTheFirstSurvivors(t *testing.T) {
	runSim(t, func(c *cluster) {
		held, all := c.recoverSurvivors()
		c.start("new")
		c.join("new", "d")
		c.kill("new")
		c.awaitQuorumLoss("d")
		c.recover("d", 0)

		c.join("e", "d")
		c.expectOnly("d", slices.Concat(held["d"], held["e"]), all)
	})
}
