package simulation

import (
	"context"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition/admin"
)

func TestBootstrapWaitsForAllFounders(t *testing.T) {
	for _, expect := range []string{"3", "10.0.0.3,10.0.0.2,10.0.0.1"} {
		t.Run(expect, func(t *testing.T) {
			founders, err := node.ParseFounders(expect)
			if err != nil {
				t.Fatal(err)
			}
			withFounders := func(cfg *Config) { cfg.Founders = founders }
			runSim(t, func(c *cluster) {
				names := numberedAddresses(c, 3)
				for _, name := range names[:2] {
					n := c.open(name, withJoin("dht:1"), withFounders)
					time.Sleep(3 * node.BootstrapDelay)
					if n.Ready() == nil {
						t.Errorf("%s is ready before all founders have started", name)
					}
				}
				err := c.node(names[0]).Ready()
				if err == nil || !strings.Contains(err.Error(), "--bootstrap-expect") {
					t.Errorf("the first node waits: %v, want it to name the flag", err)
				}
				c.open(names[2], withJoin("dht:1"), withFounders)
				c.awaitOneCluster(names...)
			})
		})
	}
}

func TestLeaveIsRejectedWhileNodeWaitsToBootstrap(t *testing.T) {
	runSim(t, func(c *cluster) {
		n := c.open("a", asOneOf("a", "b", "c"))
		time.Sleep(time.Second)
		errIs(t, n.Leave(context.Background(), false), admin.ErrConflict)
		time.Sleep(3 * node.BootstrapDelay)
		c.expectErrorWithin(0, "serving", n.Serving, "--bootstrap-expect")
	})
}

// c restarts as a cluster of one, and the other founders come back empty.
func TestIntentionallyStandaloneNodeDoesNotWaitForFounders(t *testing.T) {
	deployed := asOneOf("a", "b", "c")
	leaveAlone := func(c *cluster) {
		if err := c.node("c").Leave(context.Background(), true); err != nil {
			c.t.Fatal(err)
		}
	}

	for name, isolate := range map[string]func(*cluster, *machines){
		"it has left with --alone": func(c *cluster, m *machines) {
			c.open("a", deployed)
			c.open("b", deployed)
			m.open("c", deployed)
			c.awaitOneCluster("a", "b", "c")
			leaveAlone(c)
			c.kill("a", "b")
		},
		"it was told --alone while it waited": func(c *cluster, m *machines) {
			m.open("c", deployed)
			leaveAlone(c)
		},
		"it was recovered": func(c *cluster, m *machines) {
			c.open("a", deployed)
			c.open("b", deployed)
			m.open("c", deployed)
			c.awaitOneCluster("a", "b", "c")
			c.awaitVoters([]string{"a", "b", "c"})
			c.kill("a", "b")
			c.awaitQuorumLoss("c")
			c.recover("c", 0)
		},
		"it has founded the cluster, and the others have left": func(c *cluster, m *machines) {
			c.open("a", asOneOf("c", "a"))
			m.open("c", asOneOf("c", "a"))
			c.awaitOneCluster("a", "c")
			c.leave("a")
			c.kill("a")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := newMachines(c, dir, "c")
				isolate(c, m)
				c.put("c", "k", "v")
				own := c.node("c").Membership().Record.Cluster

				m.shutDown("c")
				m.open("c", deployed)
				c.awaitReady(c.node("c"))

				m.shutDown("c")
				c.open("a", deployed)
				c.open("b", deployed)
				m.open("c", deployed)
				c.awaitOneCluster("a", "b", "c")
				c.expect("k", "v", "a")
				if got := c.members(own); len(got) != 3 {
					t.Errorf("the cluster of c has %v", got)
				}
			})
		})
	}
}

func TestNodeThatLeftRecoveredClusterWaitsForPeersBeforeBootstrap(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a")
		c.start("b", inMemoryByChoice)
		c.join("a", "b")
		time.Sleep(10 * time.Second)
		c.kill("b")
		c.awaitQuorumLoss("a")
		c.recover("a", 0)
		c.start("b", inMemoryByChoice)
		c.join("b", "a")
		c.leave("a")
		c.kill("b")
		m.shutDown("a")
		m.open("a", asOneOf("a", "b"))
		time.Sleep(3 * node.BootstrapDelay)
		c.expectErrorWithin(0, "ready", c.node("a").Ready, "--bootstrap-expect")
	})
}

// Two of three founders have lost their data. The third has a map only if it has kept running.
//
//test:race
func TestErrorsAdviseRecoveryWhenMajorityOfInitialNodesLoseData(t *testing.T) {
	deployed := asOneOf(abc...)
	for _, restarts := range []bool{false, true} {
		dir := memoryDir(t)
		runSim(t, func(c *cluster) {
			m := newMachines(c, dir, "c")
			c.open("a", deployed)
			c.open("b", deployed)
			m.open("c", deployed)
			c.awaitOneCluster(abc...)
			c.awaitVoters(abc)
			c.put("a", "k", "v")

			c.kill("a", "b")
			if restarts {
				m.kill([]string{"c"})
				m.open("c", deployed)
			}
			c.open("a", deployed)
			c.open("b", deployed)

			// At first c may still lead, so that the others begin a join that cannot end.
			for _, want := range []string{"c:1", "only if their data is lost", "dht raft recover --addr c:1"} {
				time.Sleep(node.AdmissionTimeout * 2 / 3)
				for _, name := range abc {
					write := func() error { return c.client(name).Put("k", "refused") }
					c.expectErrorWithin(0, "a write at "+name, write, want)
				}
			}

			c.recover("c", 0)
			c.awaitOneCluster(abc...)
			c.expect("k", "v", abc...)
		})
	}
}
