package simulation

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition/admin"
)

// A node that has left reboots. It has stale values and lacks most keys, so the load balancer must not take it back.
func TestDepartedNodeStaysNotReadyAcrossRestarts(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.options = append(c.options, serveAfterLeave)
		m := startMachines(c, dir, "a", "b", "c")
		c.joinFirst(m.names)
		c.putAll("a", numbered("k", 30), "old")
		kept := c.keys("a")
		c.leave("a")
		c.putAll("b", numbered("k", 30), "new")
		for range 2 {
			m.powerOff([]string{"a"})("a")
			c.expectAll(kept, "old", "a") // it serves what it has kept, as release 0.1.0 did
			if peers := c.node("a").Peers(); !slices.Equal(peers, []string{"a"}) {
				t.Errorf("peers: got %v, want a alone", peers)
			}
			c.expectErrorWithin(0, "ready", c.node("a").Ready, "has left its cluster", "dht leave --alone")
			if s := c.status("a"); s.Summary != "only the keys that a has kept can be read and written" {
				t.Errorf("the status of a node that lacks most keys: %s", s.Summary)
			}
		}
		c.leave("a") // a no-op
		c.expectErrorWithin(0, "ready", c.node("a").Ready, "has left its cluster")

		c.standAlone("a")
		c.awaitReady(c.node("a"))
		m.powerOff([]string{"a"})("a")
		c.awaitReady(c.node("a"))

		c.join("a", "b")
		c.awaitReady(c.node("a"))
		c.standAlone("a")
		c.awaitReady(c.node("a"))
	})
}

// The node that has bootstrapped a cluster keeps polling its --join addresses. A poll that outlasts the node's leave finds
// no cluster. If the node then bootstrapped again, it would become ready with only some of the keys.
func TestDepartedNodeStaysNotReadyIfDiscoveryPollOutlastsLeave(t *testing.T) {
	runSim(t, func(c *cluster) {
		var leaver atomic.Pointer[Node]
		isStandalone := func() bool { return leaver.Load() != nil && leaver.Load().Membership().IsStandalone() }
		polling, left := make(chan struct{}), make(chan struct{})
		notePoll := sync.OnceFunc(func() { close(polling) })

		join := withJoin("a:1", "b:1")
		a := c.open("a", join, func(cfg *Config) {
			cfg.Lookup = func(context.Context, string) ([]netip.Addr, error) {
				if isStandalone() {
					notePoll()
					<-left
				}
				return nil, errors.New("no such host")
			}
		})
		c.open("b", join)
		c.awaitOneCluster("a", "b")
		time.Sleep(2 * node.BootstrapDelay)

		c.net.onSend(func(from string) { // delays the leave's last step, which asks b whether it has settled
			if from == "a:1" && isStandalone() {
				<-polling
			}
		})
		leaver.Store(a)
		c.leave("a")
		time.Sleep(2 * node.BootstrapDelay) // until a has forgotten the last calls of b
		close(left)

		time.Sleep(2 * node.BootstrapDelay)
		c.expectErrorWithin(0, "ready", a.Ready, "has left its cluster")
	})
}

// serveAfterLeave is the option for --retire-on-leave=false.
func serveAfterLeave(cfg *Config) { cfg.ServeAfterLeave = true }

// standAlone runs dht leave --alone.
func (c *cluster) standAlone(name string) {
	c.t.Helper()
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	if err := c.node(name).Leave(ctx, true); err != nil {
		c.t.Fatalf("%s is to stand alone: %v", name, err)
	}
}

// A node must also be marked as departed if its leave finished after a crash, or was performed by release 0.2.0.
func TestNodeIsMarkedDepartedAfterInterruptedOrLegacyLeave(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.options = append(c.options, serveAfterLeave)
		m := startMachines(c, dir, "a", "b", "c")
		c.joinFirst(m.names)
		left := func(name string) {
			t.Helper()
			c.eventually(time.Minute, "alone", func() error {
				if err := c.node(name).Ready(); err != node.ErrLeft {
					return err
				}
				return nil
			})
			c.expectErrorWithin(0, "ready", c.node(name).Ready, "has left its cluster")
		}
		c.leaveAndCrash(m, "c", false)
		left("c")

		c.leave("b")
		if err := c.node("b").Store().SetMeta(map[string][]byte{"departed": nil}); err != nil { // as release 0.2.0 has it
			t.Fatal(err)
		}
		for range 2 {
			m.kill([]string{"b"})("b")
			left("b")
		}
	})
}

// leaveAndCrash kills a node in the middle of its leave, and starts it again.
func (c *cluster) leaveAndCrash(m *machines, name string, alone bool) {
	c.t.Helper()
	returned := make(chan struct{})
	go func() {
		defer close(returned)
		c.node(name).Leave(c.ctx, alone)
	}()
	c.eventually(time.Minute, "leaving", func() error {
		if c.node(name).State().Get().Leave == nil {
			return errors.New("no leave is stored")
		}
		return nil
	})
	start := m.kill([]string{name})
	<-returned
	start(name)
}

// An operator runs a leave with --alone, and the node crashes before the leave completes.
func TestNodeKilledWhileBecomingStandaloneIsReadyAfterRestart(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c")
		c.joinFirst(m.names)
		c.leaveAndCrash(m, "c", true)
		c.awaitReady(c.node("c"))
		c.eventually(time.Minute, "alone", func() error {
			if peers := c.node("c").Peers(); len(peers) > 1 {
				return fmt.Errorf("with %v", peers)
			}
			return nil
		})
		time.Sleep(time.Second)
		c.awaitReady(c.node("c"))
	})
}

// A node stops counting as departed when another node joins it, when it starts with --join, or when it is recovered. In
// the store, a recovery looks like a leave.
func TestDepartedNodeBecomesReadyAgain(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c", "d")
		c.joinFirst([]string{"a", "b", "c"})
		c.leave("c")
		c.join("d", "c")
		c.awaitReady(c.node("c"))
		c.leave("d")
		m.kill([]string{"c"})("c")
		c.awaitReady(c.node("c")) // it has all that there was

		c.stop("d")
		m.open("d", func(cfg *Config) { cfg.Join = []admin.Contact{{Address: "a:1"}} })
		c.awaitReady(c.node("d"))
		c.expectPeers("a", "b", "d")

		m.kill([]string{"a", "b"})
		c.awaitQuorumLoss("d")
		c.recover("d", 0)
		m.kill([]string{"d"})("d")
		c.awaitReady(c.node("d"))
	})
}

// startWithJoin starts machines that all have the same --join, and waits until they are one cluster.
func (c *cluster) startWithJoin(dir string, addresses ...string) (m *machines, join func(*Config)) {
	c.t.Helper()
	names := numbered("n", len(addresses))
	m, join = newMachines(c, dir, names...), withJoin(addresses...)
	for _, name := range names {
		m.open(name, join)
	}
	c.awaitOneCluster(names...)
	return m, join
}

// All nodes have the same --join, and two have left. The remaining one restarts, and later a new node starts while it
// is down. Neither may join the nodes that have left, whose values are stale.
func TestDiscoverySkipsDepartedNodes(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, join := c.startWithJoin(dir, "n1:1", "n2:1", "n3:1")
		c.leave("n2")
		c.leave("n3")
		for _, list := range [][]string{{"n2:1", "n3:1", "n1:1"}, {"n3:1", "n1:1", "n2:1"}, {"n1:1", "n2:1", "n3:1"}} { // the first contact is the seed
			c.stop("n1")
			m.open("n1", withJoin(list...))
			c.awaitReady(c.node("n1"))
			time.Sleep(manyPolls)
			c.expectPeers("n1")
		}

		c.stop("n1")
		c.open("n4", join)
		time.Sleep(manyPolls)
		c.expectErrorWithin(0, "ready", c.node("n4").Ready, "n1:1")
		m.open("n1", join)
		c.awaitReady(c.node("n4"))
		c.expectPeers("n1", "n4")
	})
}

// A new node whose only contact has left its cluster is meant to join that contact.
func TestNewNodeJoinsItsOnlySeedEvenIfSeedHasLeftItsCluster(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b")
		c.put("a", "k", "v")
		c.leave("b")
		c.start("c", func(cfg *Config) { cfg.Join = []admin.Contact{{Address: "b:1"}} })
		c.expectPeers("b", "c")
		c.awaitReady(c.node("b"))
	})
}

// A node is recovered after all other nodes are lost. It must serve after a restart, although its --join list still
// names the lost nodes. If another node is recovered later, the two merge.
func TestRecoveredNodeServesAfterRestartWithDeadNodesInJoinList(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, join := c.startWithJoin(dir, "n1:1", "n2:1", "n3:1")
		c.put("n1", "k", "v")
		m.kill([]string{"n1", "n2"})
		c.awaitQuorumLoss("n3")
		c.recover("n3", 0)
		c.stop("n3")
		m.open("n3", join)
		c.awaitReady(c.node("n3"))
		c.expect("k", "v", "n3")

		m.open("n2", join)
		c.awaitNotReady("n2", "recovered without it")
		c.recover("n2", 0)
		c.stop("n2")
		m.open("n2", join)
		c.awaitOneCluster("n2", "n3")
		c.expect("k", "v", "n2", "n3")
	})
}

// A load balancer must not send a cluster's clients to a node that has left it. Most keys are missing there, and the
// cluster would not see their writes.
func TestDepartedNodeIsNotReady(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b", "c")
		c.leave("c")
		c.expectErrorWithin(0, "ready", c.node("c").Ready, "has left its cluster")
		c.put("c", "k", "v") // it still serves
		c.join("c", "a")
		c.awaitReady(c.node("c"))
		c.leave("c")
		c.start("d")
		c.join("d", "c") // now it is the first of a new cluster
		c.awaitReady(c.node("c"))
	})
}
