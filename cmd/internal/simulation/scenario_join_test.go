package simulation

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

func TestJoinLeavesCurrentClusterFirst(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b", "x")
		c.putAll("a", numbered("k", 40), "of the old cluster")
		c.put("x", "own", "of x")
		c.join("b", "a")
		listed := c.keys("b")
		report := c.join("b", "x")
		if report.Imported != len(listed) {
			t.Errorf("report: got %+v, want the %d keys that b was primary for imported", report, len(listed))
		}
		c.expectPeers("a")
		c.expectPeers("b", "x")
		c.expectAll(numbered("k", 40), "of the old cluster", "a")
		c.expectAll(listed, "of the old cluster", "b", "x")
		c.expect("own", "of x", "b", "x")
		c.expect("own", "-", "a")
	})
}

// A flag that differs from the cluster's settings must not be silently ignored.
func TestJoinWithOtherSettingsIsRejected(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.Cluster, cfg.Replicas = "production", 2 })
		production := func(cfg *Config) { cfg.Cluster = "production" }
		for name, tt := range map[string]struct {
			option func(*Config)
			word   string // of the error
		}{
			"replicas":   {func(cfg *Config) { cfg.Replicas = 3 }, "--replicas 2"},
			"partitions": {func(cfg *Config) { cfg.Partitions = 8 }, "--partitions 16"},
			"another":    {func(cfg *Config) { cfg.Cluster = "test" }, `"production"`},
			"nameless":   {func(cfg *Config) { cfg.Cluster = "" }, "--cluster"},
		} {
			c.start(name, production, tt.option)
			_, err := c.tryJoin(name, "a")
			errIs(t, err, admin.ErrConflict)
			if !strings.Contains(fmt.Sprint(err), tt.word) {
				t.Errorf("%s: got %v, want %s in it", name, err, tt.word)
			}
			c.expectPeers(name)
		}
		c.expectPeers("a")

		c.start("b", production, func(cfg *Config) { cfg.Partitions, cfg.Replicas = 0, 0 })
		c.join("b", "a")
		if s := c.node("b").Ring().Settings; s.Name != "production" || s.Replicas != 2 {
			t.Errorf("settings after the join: got %+v, want those of a", s)
		}
	})
}

// A joiner with a wrong advertised address would become a peer that no node can reach.
func TestJoinOfUnreachableNodeIsRejected(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "c")
		before := c.node("a").Ring().Version
		for name, address := range map[string]string{"nowhere": "nowhere:7", "as-another": "c:1", "as-the-member": "a:1"} {
			c.start(name, func(cfg *Config) { cfg.Advertise = address })
			_, err := c.tryJoin(name, "a")
			errIs(t, err, partition.ErrUnavailable)
			if !strings.Contains(fmt.Sprint(err), "own address "+address) {
				t.Errorf("%s: got %v, want the address in it", name, err)
			}
		}
		if after := c.node("a").Ring().Version; after != before {
			t.Errorf("ring version: went from %d to %d", before, after)
		}
	})
}

func TestJoinContinuesAfterClientDisconnects(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b")
		c.put("b", "k", "of b")
		ctx, cancel := context.WithCancel(context.Background())
		c.eventually(time.Minute, "begun", func() error {
			go c.nodes["b"].Join(ctx, []admin.Contact{{Address: "a:1"}})
			return nil
		})
		c.eventually(time.Minute, "known to a", func() error {
			if len(c.nodes["a"].Peers()) != 2 {
				return errors.New("not there")
			}
			return nil
		})
		cancel()
		c.eventually(time.Minute, "done", func() error {
			if m := c.nodes["b"].Ring(); m == nil || !m.Settled() {
				return errors.New("not settled")
			}
			return nil
		})
		c.expectPeers("a", "b")
		c.expect("k", "of b", "a", "b")
	})
}

func TestJoinAndLeaveWhileANodeIsDown(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := numbered("n", 6)
		c.startAll(names...)
		for _, name := range names[1:5] {
			c.join(name, "n1")
		}

		data := numbered("k", 40)
		for _, k := range data {
			c.put("n1", k, k)
		}
		c.put("n6", "of n6", "n6")
		c.awaitVoters(names[:5])

		c.net.kill("n5:1")
		c.crash("n5")
		c.join("n6", "n5", "n2")
		c.leave("n1")

		for _, name := range []string{"n2", "n3", "n4", "n6"} {
			for _, k := range data {
				c.expect(k, k, name)
			}
			c.expect("of n6", "n6", name)
			if got := len(c.node(name).Peers()); got != 5 {
				t.Errorf("peers of %s: got %v, want the dead one and four more", name, c.node(name).Peers())
			}
		}
		c.expectPeers("n1")
	})
}

func TestJoinTriesAllAddressesOfAName(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := numberedAddresses(c, 3)
		c.startAll(names[0], names[2]) // the other address is unreachable
		c.join(names[0], "dht")
		c.expectPeers(names[0], names[2])
	})
}

func TestJoinRollsBackIfTargetIsUnreachable(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b")
		c.put("a", "k", "v")
		a := c.nodes["a"]
		old := a.Membership().Record.Node

		heal := func() {}
		var once sync.Once
		c.net.onSend(func(from string) {
			// a has stored its intent, and is about to send Add.
			if from == "a:1" && a.State().Get().Join != nil {
				once.Do(func() { heal = c.net.partition("a:1", "b:1") })
			}
		})

		_, err := c.tryJoin("a", "b")
		errIs(t, err, partition.ErrUnavailable)
		c.expect("k", "v", "a")
		c.expectPeers("a")
		if now := c.nodes["a"].Membership().Record.Node; now != old {
			t.Errorf("node id of a: changed from %v to %v", old, now)
		}

		heal()
		if report := c.join("a", "b"); report.Imported != 1 {
			t.Errorf("report: got %+v, want 1 imported", report)
		}
		c.expect("k", "v", "a", "b")
	})
}

func TestJoinInterruptedByCrashResumesAfterRestart(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		disk := func(cfg *Config) { cfg.DataDir = dir }
		c.start("a", inMemoryByChoice)
		b := c.start("b", disk)
		c.put("b", "k", "v")

		reached := make(chan struct{})
		var once sync.Once
		c.net.onSend(func(from string) {
			if from == "b:1" && b.State().Get().Merge != nil {
				once.Do(func() { close(reached) })
			}
		})

		joined := make(chan error, 1)
		go func() { _, err := c.tryJoin("b", "a"); joined <- err }()
		<-reached
		c.crash("b")

		err := <-joined
		errIs(t, err, partition.ErrUnknown)
		if errors.Is(err, partition.ErrUnavailable) {
			t.Errorf("error: got %v, which says that nothing took effect", err)
		}

		c.start("b", disk)
		c.awaitDone([]string{"b"})
		c.expectPeers("a", "b")
		c.expect("k", "v", "a", "b")
	})
}

// failJoinThatIsAddedLate makes the join of x fail with 503, and waits until the cluster of a and b has added x
// nevertheless. The entry that adds x waits in the leader's log, and commits once the quorum is back.
func (c *cluster) failJoinThatIsAddedLate() {
	c.t.Helper()
	leader, follower := c.withRole(true, []string{"a", "b"})
	before, _ := c.node(leader).Ring().PeerNamed("x")
	var once sync.Once
	heal, x := func() {}, c.node("x")
	c.net.onSend(func(from string) {
		if from == "x:1" && x.State().Get().Join != nil { // x is about to send Add
			once.Do(func() { heal = c.net.partition(leader+":1", follower[0]+":1") })
		}
	})

	_, err := tryJoinLosingData(x, leader)
	errIs(c.t, err, partition.ErrUnavailable)
	heal()
	c.eventually(time.Minute, "added late", func() error {
		if p, ok := c.node(leader).Ring().PeerNamed("x"); !ok || p.ID == before.ID {
			return errors.New("the map does not list the new ID of x")
		}
		return nil
	})
}

func TestJoinThatFailedIsNotCompletedWhenClusterAddsNodeLate(t *testing.T) {
	runSim(t, func(c *cluster) {
		m := startMachines(c, memoryDir(t), "a", "b", "x")
		c.join("b", "a")
		c.put("a", "k", "of the cluster")
		time.Sleep(longRunning)
		c.put("x", "k", "of x")

		for _, whileListed := range []func(){func() {}, c.failJoinThatIsAddedLate, func() { m.restartGracefully("x") }} {
			c.failJoinThatIsAddedLate()
			whileListed()
			time.Sleep(20 * time.Second)
			c.expectPeers("x")
			c.expectPeers("a", "b")
			c.expect("k", "of the cluster", "a")
		}

		c.joinLosingData("x", "a")
		m.expectCluster(map[string]string{"k": "of x"}, "a", "b", "x")
	})
}

// The link can fail after the leader has heard from the joiner, but before the joiner has learned that it was added. The
// leader cannot tell such a node from a member that is down.
func TestClusterRemovesJoinerThatGaveUpAfterItsLinkFailed(t *testing.T) {
	t.Parallel()
	failed := 0
	for delay := 85 * time.Millisecond; delay <= 205*time.Millisecond; delay += 30 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			runSim(t, func(c *cluster) {
				if err := c.joinWhileLinkFails(delay); err == nil || errors.Is(err, partition.ErrUnknown) {
					c.expectPeers("a", "b", "x")
					return
				}
				failed++
				c.expectPeers("x")
				c.expectPeers("a", "b")
			})
		})
	}
	if failed == 0 {
		t.Error("every join went on, want at least one to fail")
	}
}

// joinWhileLinkFails joins x to a and b over a slow link, which fails for 40 s at the given delay after x has sent Add. It
// returns the outcome of the join, once the link has been back for 20 s.
func (c *cluster) joinWhileLinkFails(delay time.Duration) error {
	c.net.transit = func(r route, _ *rand.Rand) time.Duration {
		if r.from == "x:1" || r.to == "x:1" {
			return 20 * time.Millisecond
		}
		return 0
	}
	startMachines(c, memoryDir(c.t), "a", "b", "x")
	c.join("b", "a")
	time.Sleep(longRunning)

	x, healed := c.node("x"), make(chan struct{})
	failLink := sync.OnceFunc(func() {
		time.AfterFunc(delay, func() {
			defer close(healed)
			defer c.cutOff("x", "a", "b")()
			time.Sleep(40 * time.Second)
		})
	})
	c.net.onSend(func(from string) {
		if from == "x:1" && x.State().Get().Join != nil {
			failLink()
		}
	})

	_, err := c.tryJoin("x", "a")
	<-healed
	time.Sleep(20 * time.Second)
	return err
}

func TestClusterRemovesFailedJoinerThatHasJoinedAnotherCluster(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b", "x", "y")
		c.join("b", "a")
		time.Sleep(longRunning)

		c.failJoinThatIsAddedLate()
		c.join("x", "y")
		time.Sleep(20 * time.Second)
		c.expectPeers("x", "y")
		c.expectPeers("a", "b")
	})
}

// A failed joiner cannot be removed while all other peers are leaving or down. Each refusal costs a Raft entry.
func TestRefusedRemovalOfFailedJoinerIsRetriedSlowly(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b", "c", "x")
		c.join("b", "a")
		time.Sleep(longRunning)

		c.failJoinThatIsAddedLate()
		reconnect := c.cutOff("x", "a", "b", "c")
		c.join("c", "a")
		c.cutOff("c", "a", "b")
		raft := c.node("a").Membership().Raft
		for _, name := range []string{"a", "b"} {
			harness.Must(t, raft.Propose(c.ctx, &fsm.RemovePeer{ID: c.node(name).Membership().Record.Node}))
		}
		time.Sleep(10 * time.Second)
		reconnect()
		time.Sleep(20 * time.Second)

		before := raft.Status().LastIndex
		time.Sleep(time.Minute)
		if entries := raft.Status().LastIndex - before; entries == 0 || entries > 10 {
			t.Errorf("Raft entries in a minute: got %d, want 1 to 10", entries)
		}
	})
}
