package simulation

import (
	"context"
	"testing"
	"time"

	"pipelinedht/tests/harness"
)

// These tests follow the advice of a refused leave, bootstrap or automatic join until the operator has what they wanted.

func TestAdviceOfLeaveWithTooFewNodesUpLeadsToTheLeave(t *testing.T) {
	t.Parallel()
	for advice, follow := range map[string]func(m *machines){
		"start the nodes that are down (c)": func(m *machines) { m.open("c") },
		"let another node join":             func(m *machines) { m.open("d", joining("a")) },
		"dht forget": func(m *machines) {
			_, err := m.c.forget("a", "c", false)
			harness.Must(m.c.t, err)
		},
	} {
		t.Run(advice, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := newMachines(c, dir, "a", "b", "c", "d")
				for _, name := range abc {
					m.open(name, joining(abc...))
				}
				c.awaitOneCluster(abc...)
				c.put("a", "k", "v")
				c.stop("c")
				time.Sleep(10 * time.Second)
				expectWords(t, c.node("b").Leave(context.Background(), false), "cannot leave now", advice)

				follow(m)
				time.Sleep(10 * time.Second)
				c.leave("b")
				c.expect("k", "v", "a")
				c.put("a", "k", "after")
			})
		})
	}
}

func TestAdviceOfFounderThatWaitsForAnAddressLeadsToACluster(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.open("a", joining(abc...))
		c.open("b", joining(abc...))
		c.awaitNotReady("b", "dht ready --addr a:1")
		c.awaitNotReady("a", "c:1; start those nodes; only if they are gone for good, restart this node without them in --join")

		c.stop("a")
		c.open("a", joining("a", "b"))
		c.awaitOneCluster("a", "b")
	})
}

func TestAdviceOfWaitingNodeThatRefusesToLeaveMakesItServe(t *testing.T) {
	runSim(t, func(c *cluster) {
		n := c.open("b", joining("a"))
		c.awaitNotReady("b", "does not respond")
		expectWords(t, n.Leave(context.Background(), false), "dht leave --alone")
		harness.Must(t, n.Leave(context.Background(), true))
		c.awaitReady(n)
		c.put("b", "k", "v")
	})
}

func TestAdviceOfSecondClusterLeadsToOneClusterWithAllKeys(t *testing.T) {
	runSim(t, func(c *cluster) {
		heal := c.startSecondCluster()
		own := numbered("second", 50)
		c.putAll("d", own, "v")
		heal()
		for _, name := range []string{"a", "d"} {
			c.awaitNotReady(name, "run for each of its nodes: dht join")
		}

		c.join("a", "b")
		c.join("d", "b")
		c.awaitOneCluster("a", "b", "c", "d")
		c.expectAll(own, "v", "b")
	})
}

func TestAdviceOfClaimedNodeWithKeysMakesItServe(t *testing.T) {
	t.Parallel()
	for advice, follow := range map[string]func(c *cluster){
		"dht join --addr THIS_NODE": func(c *cluster) { c.join("c", "a") },
		"dht forget c": func(c *cluster) {
			_, err := c.forget("a", "c", false)
			harness.Must(c.t, err)
		},
	} {
		t.Run(advice, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, abc...)
				m.formCluster(abc...)
				c.stop("c")
				m.emptyDisk("c")
				heal := c.cutOff("c", "a", "b")
				m.open("c")
				c.put("c", "own", "v")
				time.Sleep(10 * time.Second)
				heal()
				c.awaitNotReady("c", advice)

				follow(c)
				c.awaitReady(c.node("c"))
				c.expect("own", "v", "c")
			})
		})
	}
}
