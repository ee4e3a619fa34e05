package simulation

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

// These tests check that, with default settings, a node that is outside its cluster serves no keys.

// expectNoKeys checks that the nodes refuse to read and write.
func (c *cluster) expectNoKeys(names ...string) {
	c.t.Helper()
	for _, name := range names {
		for _, r := range []request{{kind: get, key: "k"}, {kind: put, key: "k", value: "outside"}} {
			errIs(c.t, execute(c.node(name), r).err, partition.ErrUnavailable)
		}
	}
}

// wipe kills a node, and gives it an empty disk.
func (m *machines) wipe(name string) {
	m.c.kill(name)
	harness.Must(m.c.t, os.RemoveAll(filepath.Join(m.dir, name)))
	m.setDisk(name, vfs.NewCrashableMem())
}

func TestLeaverRefusesKeysByDefault(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(m *machines){
		"member": func(*machines) {},
		"forgotten node": func(m *machines) {
			start := m.kill([]string{"c"})
			time.Sleep(5 * time.Second)
			_, err := m.c.forget("a", "c", false)
			harness.Must(m.c.t, err)
			start("c")
			m.c.awaitNotReady("c", "removed")
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, abc...)
				m.formCluster(abc...)
				c.put("a", "k", "v")
				remove(m)

				c.leave("c")
				c.expectNoKeys("c")
				c.join("c", "a")
				c.expect("k", "v", abc...)
			})
		})
	}
}

func TestWipedFirstNodeWaitsForSilentJoinAddresses(t *testing.T) {
	runSim(t, func(c *cluster) {
		all := withJoin("a:1", "b:1", "c:1")
		for _, name := range abc {
			c.open(name, all)
		}
		c.awaitOneCluster(abc...)
		c.awaitVoters(abc)
		c.put("a", "k", "v")

		c.kill("a")
		heal := c.cutOff("a", "b", "c")
		c.open("a", all)
		time.Sleep(manyPolls)
		expectWords(t, c.node("a").Ready(), "b:1, c:1")
		errIs(t, c.node("a").Leave(context.Background(), false), admin.ErrConflict)
		c.expectNoKeys("a")

		heal()
		c.awaitOneCluster(abc...)
		c.expect("k", "v", abc...)
	})
}

// A founder that is still alone has already found that no other cluster exists.
func TestGrowingSingleNodeFoundsClusterAlthoughEmptyNodeIsListedFirst(t *testing.T) {
	t.Parallel()
	for name, founders := range map[string]node.Founders{"list": {}, "named founders": {Count: 3, Names: abc}} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, abc...)
				c.put("b", "k", "v")
				for _, name := range abc {
					c.stop(name)
				}

				for _, name := range abc {
					m.open(name, func(cfg *node.Config) {
						withJoin("a:1", "b:1", "c:1")(cfg)
						cfg.Founders = founders
					})
				}
				for range 3000 {
					for _, name := range abc {
						if execute(c.node(name), request{kind: get, key: "k"}).err == nil {
							c.expect("k", "v", name)
						}
					}
					time.Sleep(5 * time.Millisecond)
				}
				c.awaitOneCluster(abc...)
			})
		})
	}
}

func TestFounderRestartsAloneWhileListedNodeIsDown(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := newMachines(c, dir, "a")
		m.open("a", withJoin("a:1"))
		c.awaitReady(c.node("a"))
		c.put("a", "k", "v")

		c.stop("a")
		m.open("a", withJoin("a:1", "b:1"))
		c.awaitReady(c.node("a"))
		c.expect("k", "v", "a")
	})
}

func TestImageFromBeforeFirstJoinServesNoStaleValue(t *testing.T) {
	t.Parallel()
	for _, restored := range []string{"a", "c"} { // the founder, and a joiner
		t.Run(restored, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, abc...)
				c.put(restored, "k", "old")
				c.stop(restored)
				restore := m.takeImage(restored)
				m.open(restored)
				m.formCluster(abc...)
				c.put("b", "k", "new")

				c.kill(restored)
				time.Sleep(10 * time.Second)
				restore()
				m.open(restored)
				for range 30 {
					if got := execute(c.node(restored), request{kind: get, key: "k"}); got.err == nil && got.value != "new" {
						t.Fatalf("read %q from the restored node, want the current value or an error", got.value)
					}
					time.Sleep(100 * time.Millisecond)
				}
			})
		})
	}
}

func TestStrangerWithKeysIsNotAdoptedByClusterThatListsItsAddress(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, abc...)
		m.formCluster(abc...)
		m.wipe("c")
		heal := c.cutOff("c", "a", "b")
		m.open("c")
		c.put("c", "stranger", "v")

		heal()
		time.Sleep(manyPolls)
		expectWords(t, c.node("c").Ready(), "does not join by itself", "dht forget c")
		c.expectNoKeys("c")
		c.expect("stranger", "-", "a", "b")

		_, err := c.forget("a", "c", false)
		harness.Must(t, err)
		c.awaitReady(c.node("c"))
		c.expect("stranger", "v", "c")
	})
}

func TestJoinPassesOverContactThatHasLeft(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c", "d", "e")
		m.formCluster(abc...)
		c.leave("c")

		if report := c.join("b", "c", "a"); !report.AlreadyMember {
			t.Errorf("a member repeats its join: got %+v, want no change", report)
		}
		c.join("d", "c", "a")
		c.expectPeers("a", "b", "d")

		_, err := c.tryJoin("e", "c", "down")
		expectWords(t, err, "c has left its cluster", "no node answers at down:1")
		c.join("e", "c")
		c.expectPeers("c", "e")
	})
}

func TestCopiesWithOwnJoinListDoNotReplaceStoppedNodes(t *testing.T) {
	t.Parallel()
	for name, copied := range map[string][]string{"one": {"b"}, "a majority": {"b", "c"}} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m, copies := startProduction(c, dir)
				start := m.kill(copied)
				for _, name := range copied {
					c.open("drill-"+name, copies[name], withJoin("drill-b:1", "drill-c:1"))
				}
				time.Sleep(manyPolls)
				expectWords(t, c.status("drill-b").Reasons, "may be a copy", "a (a:1)", "dht join --addr drill-b:1 MEMBER")
				execute(c.node("drill-b"), request{kind: put, key: "k", value: "drill"})

				for _, name := range copied {
					start(name)
				}
				c.awaitOneCluster(m.names...)
				c.expect("k", "v", m.names...)
			})
		})
	}
}

// Once the copies have found each other, none lacks a peer. They must still not call the addresses in their Raft logs.
func TestCopiesOfAllNodesWithOwnJoinListFormTheirOwnCluster(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, copies := startProduction(c, dir)
		start := m.kill([]string{"b"})
		drill := []string{"drill-a", "drill-b", "drill-c"}
		for _, name := range m.names {
			c.open("drill-"+name, copies[name], withJoin("drill-a:1", "drill-b:1", "drill-c:1"))
		}
		for _, name := range drill {
			c.awaitReady(c.node(name))
		}
		c.put("drill-b", "k", "drill")
		time.Sleep(manyPolls)
		c.expect("k", "drill", drill...)

		start("b")
		c.awaitOneCluster(m.names...)
		c.expect("k", "v", m.names...)
	})
}

func TestMovedNodeFindsItsClusterThroughJoinListOrJoinCommand(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, abc...)
		m.formCluster(abc...)
		c.put("a", "k", "v")

		c.stop("b")
		m.open("b", c.at("b2:1"), withJoin("a:1"))
		c.awaitOneMap(abc)

		c.stop("b")
		m.open("b", c.at("b3:1"), withJoin("gone:1"))
		c.awaitNotReady("b", "dht join --addr b3:1 MEMBER")
		c.join("b", "a")
		c.awaitOneMap(abc)
		c.expectAddresses("c", map[string]string{"a": "a:1", "b": "b3:1", "c": "c:1"})
		c.expect("k", "v", abc...)
	})
}
