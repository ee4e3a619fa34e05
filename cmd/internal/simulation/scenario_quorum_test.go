package simulation

import (
	"context"
	"errors"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
)

func (c *cluster) tryPut(name, key string) error {
	op := partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte("new")}
	_, _, err := c.nodes[name].Table().Write(context.Background(), op)
	return err
}

func (c *cluster) tryGet(name, key string) error {
	_, err := read(context.Background(), c.nodes[name], key)
	return err
}

// remedies are in every error of a once it has lost b and c.
var remedies = []string{"b (b:1)", "c (c:1)", "start the missing nodes again", "dht raft recover --addr a:1"}

func TestQuorumLossFailsRequestsFast(t *testing.T) {
	runSim(t, func(c *cluster) {
		all := c.startThree()
		n := c.nodes["a"]
		c.kill("b", "c")

		c.expectErrorWithin(7*time.Second, "the first PUT", func() error { return c.tryPut("a", all[0]) }, remedies...)
		for _, k := range all[:5] {
			c.expectErrorWithin(time.Second, "GET", func() error { return c.tryGet("a", k) }, remedies...)
			c.expectErrorWithin(time.Second, "PUT", func() error { return c.tryPut("a", k) }, remedies...)
		}
		errIs(t, c.tryPut("a", all[0]), partition.ErrUnavailable)

		c.expectErrorWithin(0, "ready", n.Ready, remedies...)
		c.expectErrorWithin(0, "serving", n.Serving, remedies...)
		c.expectErrorWithin(time.Second, "forget", func() error {
			_, err := c.forget("a", "b", false)
			return err
		}, remedies...)
		c.expectErrorWithin(time.Second, "leave", func() error { return n.Leave(context.Background(), false) }, remedies...)

		c.start("d")
		c.expectErrorWithin(time.Second, "join of another cluster", func() error {
			_, err := c.tryJoin("a", "d")
			return err
		}, remedies...)
		c.expectErrorWithin(5*time.Second, "join of a lost cluster", func() error {
			_, err := c.tryJoin("d", "a")
			return err
		}, remedies...)
		c.expectPeers("d")

		if s := c.status("a"); s.Settled || s.Health != status.Failing || s.Unserved != 16 || s.Lacking[2] != 16 || !strings.Contains(s.Reasons[0], "b (b:1)") {
			t.Errorf("status of a: %+v", s)
		}
		for _, p := range n.Ring().Peers {
			if want := p.Name != "a"; want != (p.State == partition.Down) {
				t.Errorf("the ring shows %s as %v", p.Name, p.State)
			}
		}
	})
}

// The cluster continues without a node that its leader cannot reach. Others still respond to that node, so it must
// not report quorum loss.
func TestIsolatedNodeReportsWhyItIsNotReady(t *testing.T) {
	expect := func(c *cluster, name string, words ...string) {
		c.t.Helper()
		time.Sleep(15 * time.Second)
		n := c.node(name)
		c.expectErrorWithin(0, "ready", n.Ready, append(words, name+":1")...)
		for _, k := range numbered("k", 30) { // some may have their primary where the node still reaches it
			if start := time.Now(); c.tryGet(name, k) != nil && time.Since(start) > time.Second {
				c.t.Errorf("GET %s failed after %v", k, time.Since(start))
			}
		}

		_, err := n.Recovery()
		errIs(c.t, err, node.ErrNothingLost)
	}

	t.Run("the network between them is broken", func(t *testing.T) {
		runSim(t, func(c *cluster) {
			c.start("a", func(cfg *Config) { cfg.Replicas = 4 })
			c.startAll("b", "c", "d")
			c.joinFirst([]string{"a", "b", "c", "d"})
			time.Sleep(10 * time.Second)

			defer c.net.partition("c:1", "d:1")() // so that the leadership cannot move to a node that reaches all
			time.Sleep(10 * time.Second)
			heal := c.net.partition("a:1", "b:1")
			expect(c, "b", "cannot reach a (a:1)")
			for _, name := range []string{"a", "c"} {
				if err := c.node(name).Ready(); err != nil {
					t.Errorf("%s: %v", name, err)
				}
			}

			heal()
			c.awaitReady(c.node("b"))
		})
	})

	dir := memoryDir(t)
	t.Run("it has started with another secret", func(t *testing.T) {
		runSim(t, func(c *cluster) {
			with := func(secret string) func(*Config) {
				return func(cfg *Config) { cfg.Secret, cfg.DataDir = secret, filepath.Join(dir, "secret", cfg.Name) }
			}
			for _, name := range []string{"a", "b", "c"} {
				c.start(name, with(sharedSecret), withJoin("a:1"))
			}

			c.stop("b")
			b := c.open("b", with(otherSecret))
			time.Sleep(10 * time.Second)
			c.expectErrorWithin(0, "ready", b.Ready, "rejects this node: wrong cluster secret")
			if err := b.Ready(); err != nil && strings.Contains(err.Error(), "raft recover") {
				t.Errorf("the cluster is well, and its operator is told to recover: %v", err)
			}
			if reasons := strings.Join(c.status("b").Reasons, "\n"); strings.Contains(reasons, "is down") {
				t.Errorf("the others run, and status says: %s", reasons)
			}
		})
	})

	t.Run("it has started with a wrong address", func(t *testing.T) {
		runSim(t, func(c *cluster) {
			m := startMachines(c, dir, "a", "b", "c")
			c.joinFirst(m.names)
			m.stop([]string{"b"})
			m.open("b", func(cfg *Config) { cfg.Advertise = "elsewhere-b:1" })
			expect(c, "b", "--advertise")
		})
	})
}

// Partitions whose replicas are all on surviving nodes need no quorum.
func TestQuorumLossStillServesIntactPartitions(t *testing.T) {
	runSim(t, func(c *cluster) {
		all := c.startUnreplicated()
		own := c.keys("a")
		c.kill("b", "c")
		c.eventually(10*time.Second, "aware of the quorum loss", func() error {
			if c.nodes["a"].Ready() == nil {
				return errors.New("it is ready")
			}
			return nil
		})
		if len(own) == 0 || len(own) == len(all) {
			t.Fatalf("a has %d of %d keys", len(own), len(all))
		}
		for _, k := range own {
			c.expect(k, "v", "a")
			c.put("a", k, "new")
		}
		if err := c.nodes["a"].Serving(); err != nil {
			t.Errorf("a serves some keys, and says: %v", err)
		}
	})
}

func TestClusterServesAgainWhenQuorumReturns(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c")
		c.join("b", "a")
		c.join("c", "a")
		c.put("a", "k", "v")
		start := m.kill([]string{"b", "c"})
		c.expectErrorWithin(7*time.Second, "PUT", func() error { return c.tryPut("a", "k") }, remedies...)
		// A node that restarts without a quorum also fails requests fast.
		restart := m.kill([]string{"a"})
		restart("a")
		time.Sleep(20 * time.Second)
		c.expectErrorWithin(time.Second, "GET from a node that starts", func() error { return c.tryGet("a", "k") }, "b:1", "c:1", "start the missing nodes again")
		c.expectErrorWithin(time.Second, "leave of a node that starts", func() error { return c.nodes["a"].Leave(context.Background(), false) }, "b:1")
		start("b")
		for err := c.nodes["a"].Ready(); err != nil; err = c.nodes["a"].Ready() {
			if strings.Contains(err.Error(), "check the network") {
				t.Fatalf("while b and a elect a leader: %v", err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		c.put("b", "k", "new")
		c.expect("k", "new", "a", "b")
	})
}

// If the cluster has a quorum but a partition's only replica is down, requests also fail fast, and the error names that
// node.
func TestErrorForUnavailablePartitionListsItsNodes(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startUnreplicated()
		lost := c.keys("c")
		c.kill("c")
		c.expectErrorWithin(7*time.Second, "the first GET", func() error { return c.tryGet("a", lost[0]) },
			"c (c:1)", "start it again", "dht forget --lose-data c")
		for _, name := range []string{"a", "b"} {
			c.expectErrorWithin(time.Second, "GET", func() error { return c.tryGet(name, lost[0]) }, "c (c:1)", "dht forget --lose-data c")
			c.expectErrorWithin(time.Second, "PUT", func() error { return c.tryPut(name, lost[0]) }, "c (c:1)", "dht forget --lose-data c")
		}
		if s := c.status("a"); s.Health != status.Failing || !strings.Contains(s.Reasons[0], "dht forget --lose-data c") ||
			strings.Contains(strings.Join(s.Reasons, "\n"), "dht forget c") { // which would be refused
			t.Errorf("status: %+v", s)
		}
	})
}

// A load balancer must not send clients to nodes that can serve no key at all.
func TestNodesAreNotReadyWhenNoPartitionIsAvailableDespiteQuorum(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.partitions = 1
		c.startUnreplicated()
		c.awaitVoters([]string{"a", "b", "c"})
		m := c.nodes["a"].Ring()
		holder, _ := m.Peer(m.Rows[0].Primary)
		c.kill(holder.Name)
		for _, p := range m.Peers {
			if p.ID != holder.ID {
				c.awaitNotReady(p.Name, "only "+holder.Name)
			}
		}
	})
}

func TestStatusShowsMissingReplicaAfterReplacement(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startThree()
		c.kill("c")
		c.eventually(10*time.Minute, "replaced", func() error {
			if p, _ := c.nodes["a"].Ring().PeerNamed("c"); p.State != partition.Replaced {
				return errors.New(p.State.String())
			}
			return nil
		})
		time.Sleep(time.Minute)
		if s := c.status("a"); s.Settled || s.Health != status.Degraded || s.Lacking[1] != 16 || s.Unserved != 0 {
			t.Errorf("status: %+v, want one that says that each partition lacks a replica", s)
		}
		if err := c.nodes["a"].Ready(); err != nil {
			t.Errorf("a serves all keys, but: %v", err)
		}
	})
}

// A leave returns even if the quorum was lost just before. If a leader may have received the proposal, the error says
// that the node may yet leave.
func TestRemovingNodeFailsPromptlyWithoutQuorum(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startThree()
		c.kill("b", "c")
		var err error
		c.expectErrorWithin(10*time.Second, "leave", func() error {
			err = c.nodes["a"].Leave(context.Background(), false)
			return err
		}, remedies...)
		if left := c.nodes["a"].State().Get().Leave != nil; left != errors.Is(err, partition.ErrUnknown) {
			t.Errorf("a goes on leaving: %v, but the error is %v", left, err)
		}
		c.expectErrorWithin(10*time.Second, "forget", func() error {
			_, err := c.nodes["a"].Forget(context.Background(), "b", false)
			return err
		}, remedies...)
	})
}

// A node that restarts without a quorum is reachable, but cannot come up, because the map cannot change.
func TestRequestsFailFastWhenPrimaryRestartsWithoutQuorum(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := newMachines(c, dir, "a", "b", "c", "d", "e")
		for _, name := range m.names {
			fs := m.disk(name).fs()
			c.start(name, func(cfg *Config) { cfg.DataDir, cfg.FS, cfg.Replicas = filepath.Join(dir, name), fs, 1 })
			if name != "a" {
				c.join(name, "a")
			}
		}
		c.putAll("a", numbered("k", 30), "v")
		key := c.keys("b")[0]
		m.kill([]string{"c", "d", "e"})
		m.kill([]string{"b"})("b")
		c.awaitQuorumLoss("a")
		c.expectErrorWithin(4*time.Second, "GET", func() error { return c.tryGet("a", key) }, "c (c:1)", "start the missing nodes again")
		c.expectErrorWithin(4*time.Second, "PUT", func() error { return c.tryPut("a", key) }, "c (c:1)", "start the missing nodes again")
	})
}

func TestRecoveryIsNotAdvisedWhenVotersAreOnlySlow(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startThree()
		c.net.slow(20 * time.Second)
		defer c.net.slow(0)
		time.Sleep(10 * time.Second)

		c.awaitQuorumLoss("a")

		problem := c.node("a").Membership().Quorum.Problem().Remedy.Text
		if strings.Contains(problem, "recover") || !strings.Contains(problem, "CPU limit") {
			t.Errorf("got %q, want advice on starvation", problem)
		}
	})
}
