package simulation

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/joinrpc"
	"pipelinedht/tests/harness"
)

// moveMajority stops a cluster of five nodes, and restarts a, b and c at new addresses. They form a quorum, but no
// member confirms their move, so they withhold their calls to d:3 and e:3.
//
// No node is at its default address, because cluster.at closes that address even if another node has taken it.
func moveMajority(c *cluster, dir string) *machines {
	m := newMachines(c, dir, "a", "b", "c", "d", "e")
	for _, name := range m.names {
		m.open(name, c.at(name+":3"))
		c.awaitReady(c.node(name))
		if name != "a" {
			_, err := c.node(name).Join(c.t.Context(), contactsAt("a:3"))
			harness.Must(c.t, err)
		}
	}
	c.awaitVoters(m.names)
	c.put("a", "k", "v")
	m.stop(m.names)

	for _, name := range abc {
		m.open(name, c.at(name+":4"), withMovedMajority)
	}
	time.Sleep(manyPolls)
	return m
}

var withMovedMajority = withJoin("a:4", "b:4", "c:4")

func TestLateNodesJoinMovedMajority(t *testing.T) {
	t.Parallel()
	for name, addresses := range map[string]map[string]string{
		"at their own addresses":       {"d": "d:3", "e": "e:3"},
		"at each other's addresses":    {"d": "e:3", "e": "d:3"},
		"at the majority's addresses":  {"d": "a:3", "e": "b:3"},
		"at the address of a dead one": {"d": "e:3"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := moveMajority(c, dir)
				for name, address := range addresses {
					m.open(name, c.at(address), withMovedMajority)
				}
				for name := range addresses {
					c.awaitReady(c.node(name))
				}
			})
		})
	}
}

func TestNewNodeJoinsMovedMajorityAtFormerAddress(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"a:3", "e:3"} {
		t.Run(address, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := moveMajority(c, dir)
				m.open("d", c.at("d:4"), withMovedMajority)
				c.awaitReady(c.node("d"))

				c.awaitReady(c.open("f", c.at(address), withMovedMajority))
				c.expect("k", "v", "f")
				c.leave("b")
			})
		})
	}
}

// The contact cannot confirm the move, because it still withholds its calls to e. The node must find the leader anyway.
func TestNodeMovesAgainWithOneContact(t *testing.T) {
	t.Parallel()
	for _, contact := range []string{"b:4", "c:4", "d:4"} {
		t.Run(contact, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := moveMajority(c, dir)
				m.open("d", c.at("d:4"), withMovedMajority)
				c.awaitReady(c.node("d"))

				c.stop("a")
				time.Sleep(10 * time.Second)
				m.open("a", c.at("a:5"), withJoin(contact))
				c.awaitReady(c.node("a"))
			})
		})
	}
}

// dialsOnlyCopies is an option that fails the test if the node dials an address outside the drill.
func (c *cluster) dialsOnlyCopies(cfg *Config) {
	dial := cfg.Dial
	cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		if !strings.HasPrefix(address, "drill-") {
			c.t.Errorf("the copy of %s dials %s", cfg.Name, address)
		}
		return dial(ctx, address)
	}
}

func TestCopyWithoutJoinDialsNoMemberUntilOperatorNamesOne(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, copies := startProduction(c, dir)
		m.stop([]string{"b"})
		for range 2 {
			c.open("drill-b", copies["b"], c.dialsOnlyCopies)
			c.awaitNotReady("drill-b", "if its --join lists a running member")
			c.stop("drill-b")
		}

		moved := c.open("moved", copies["b"])
		c.awaitNotReady("moved", "has a new address")
		c.join("moved", "a")
		c.awaitReady(moved)

		// The confirmation outlasts a restart, although no member calls the node now.
		c.stop("moved")
		m.stop([]string{"a", "c"})
		if c.open("moved", copies["b"]).Membership().MayBeCopy() {
			t.Error("the node withholds calls after a restart, although a member has confirmed its move")
		}
	})
}

func TestCopiesDoNotDialOriginalsAfterRestarts(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.shortLogs = true // a restarted node then begins with the map of a snapshot
		_, copies := startProduction(c, dir)
		drill := func(prefix string, meanwhile func()) {
			for _, name := range []string{"b", "c"} {
				c.open(prefix+name, copies[name], joining(prefix+"b", prefix+"c"), c.dialsOnlyCopies, func(cfg *Config) { cfg.ShortLogs = false })
			}
			time.Sleep(manyPolls)
			meanwhile()
			c.stop(prefix + "b")
			c.stop(prefix + "c")
		}
		write := func() { c.put("drill-b", "k", "drill") }

		drill("drill-", write)
		drill("drill-", write)
		drill("drill-2", func() {})
		drill("drill-", func() {
			_, err := c.forget("drill-b", "a", false)
			harness.Must(t, err)
			time.Sleep(manyPolls)

			// A poll that began before the forget can still have the original's address.
			if _, err := c.node("drill-c").Membership().JoinRPC.Info(context.Background(), "a:1", joinrpc.Request{}); err == nil {
				c.t.Error("the copy has reached the original of a forgotten peer")
			}
		})
		drill("drill-", write)
		drill("drill-2", func() {})
		c.expect("k", "v", abc...)
	})
}

func TestMovedNodeJoinsAnotherClusterAtAddressOfForgottenPeer(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, abc...)
		m.formCluster(abc...)
		m.stop(abc)
		for _, name := range []string{"b", "c"} {
			m.open(name, withJoin("b:9", "c:9"), c.at(name+":9"))
		}
		time.Sleep(manyPolls)
		_, err := c.forget("b", "a", false)
		harness.Must(t, err)
		c.start("a", inMemoryByChoice)

		c.join("c", "a")

		c.expectPeers("a", "c")
	})
}

func TestNodesResumeAtFormerAddressesAfterStartAtWrongOnes(t *testing.T) {
	t.Parallel()
	for name, options := range map[string][]func(*Config){
		"without a quorum there": nil,
		"after a quorum there":   {withJoin("a:9", "b:9")},
	} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, abc...)
				m.formCluster(abc...)
				c.put("a", "k", "v")
				m.stop(abc)
				for _, name := range []string{"a", "b"} {
					m.open(name, append(options, c.at(name+":9"))...)
				}
				time.Sleep(manyPolls)
				c.stop("a")
				c.stop("b")

				for _, name := range abc {
					m.open(name)
				}
				for _, name := range abc {
					c.awaitReady(c.node(name))
				}
				c.awaitOneMap(abc)
				c.expect("k", "v", abc...)
			})
		})
	}
}

func TestCopiesDoNotDialOriginalsWhileTheyForgetAndLeave(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		_, copies := startProduction(c, dir)
		for _, name := range []string{"b", "c"} {
			c.open("drill-"+name, copies[name], withJoin("drill-b:1", "drill-c:1"), c.dialsOnlyCopies)
		}
		time.Sleep(manyPolls)

		_, err := c.forget("drill-b", "a", false)
		harness.Must(t, err)
		time.Sleep(manyPolls)
		c.leave("drill-c")
		time.Sleep(manyPolls)
	})
}
