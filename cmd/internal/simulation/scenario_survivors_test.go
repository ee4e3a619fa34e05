package simulation

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/remedy"
	"pipelinedht/partition"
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

// Each survivor has all partitions, so neither waits for the other.
func TestRecoveredClustersAreDegradedUntilTheyHaveMerged(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c", "d", "e"}
		c.replicas = len(names)
		c.startCluster(names...)
		all := c.keyOfEach()
		c.putAll("a", all, "v")
		c.awaitOneMap(names)
		c.awaitVoters(names)
		c.kill(abc...)
		for _, name := range []string{"d", "e"} {
			c.awaitQuorumLoss(name)
		}
		c.recover("d", 0)
		c.recover("e", 0)
		c.startAll("f", "g", "with-e")
		c.joinFirst([]string{"d", "f", "g"})
		c.join("with-e", "e")

		for _, mover := range []string{"with-e", "e"} {
			for _, adviser := range []string{"d", "f", mover} {
				s := c.status(adviser)
				if len(s.Steps) != 1 || s.Steps[0].Action != remedy.Join || s.Steps[0].Targets[0] != mover+":1" {
					t.Fatalf("%s is %s, and advises %q, want a join of %s", adviser, s.Health, s.Steps, mover)
				}
			}
			c.join(mover, "d")
		}

		c.awaitOneCluster("d", "e", "f", "g", "with-e")
		c.expectAll(all, "v", "d")
		if left := c.node("d").Ring().Recovery.Survivors; left != nil {
			t.Errorf("the merged cluster still looks for survivors at %s, want none", left)
		}
	})
}

func TestStatusAdvisesHowToStopLookingForDiscardedSurvivor(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c", "d", "e"}
		c.replicas = len(names)
		c.startCluster(names...)
		c.awaitOneMap(names)
		c.awaitVoters(names)
		c.kill("c", "d", "e")
		c.awaitQuorumLoss("a")
		c.recover("a", 0)
		c.kill("b")
		expectWords(t, c.status("a").Notes, "a survivor at b:1", "dht raft recover --lose-data")

		c.acceptLoss("a")
		if notes := c.status("a").Notes; strings.Contains(fmt.Sprint(notes), "survivor") {
			t.Errorf("got the notes %q after following their advice, want none about a survivor", notes)
		}
	})
}

func TestSurvivorOfPreviousReleaseIsAdvisedToUpgrade(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c", "new", "old"}
		c.replicas = len(names)
		c.startAll(names[:4]...)
		c.start("old", func(cfg *Config) { cfg.Level = partition.OldestLevel })
		c.joinFirst([]string{"old", "a", "b", "c", "new"})
		c.awaitOneMap(names)
		c.awaitVoters(names)
		c.kill(abc...)
		c.awaitQuorumLoss("new")
		c.awaitQuorumLoss("old")
		c.recover("new", 0)
		c.recover("old", 0)
		c.start("replacement")
		c.join("replacement", "new")

		_, err := c.tryJoin("old", "new")
		for _, steps := range [][]remedy.Step{c.status("new").Steps, remedy.Of(err)} {
			if len(steps) != 1 || steps[0].Action != remedy.Upgrade || steps[0].Targets[0] != "old" {
				t.Errorf("got the advice %q, want an upgrade of old", steps)
			}
		}
	})
}

// With one replica, only the empty nodes have space for the second survivor's keys.
func TestFullRecoveringClusterAdmitsEmptyNodes(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c", "d", "e"}
		c.replicas = 1
		m := newMachines(c, dir, names...)
		for _, name := range names {
			m.disk(name).freeBytes.Store(ampleFreeBytes)
		}
		m.openAll()
		m.formCluster(names...)
		all := c.keyOfEach()
		c.putAll("a", all, "v")
		c.awaitOneMap(names)

		ring, survivors := c.node("a").Ring(), []string{"d", "e"}
		m.crash(abc, m.hangUp)
		var held []string
		for _, name := range survivors {
			c.awaitQuorumLoss(name)
		}
		for _, name := range survivors {
			self := c.node(name).Membership().Record.Node
			own := slices.DeleteFunc(slices.Clone(all), func(key string) bool { return rowOf(ring, key).Primary != self })
			held = append(held, own...)
			c.recover(name, len(all)-len(own))
		}
		m.disk("d").freeBytes.Store(1 << 20)
		time.Sleep(longRunning)

		_, err := c.tryJoin("e", "d")
		if !advises(remedy.Of(err), remedy.AddNode) {
			t.Fatalf("the join into the full survivor returned %v, want the advice to add nodes", err)
		}
		newMachines(c, dir, "empty").open("empty", joining("d"))
		time.Sleep(manyPolls)
		c.expectPeers("d", "empty")
		c.join("e", "d")
		c.expectOnly("d", held, all)
	})
}
