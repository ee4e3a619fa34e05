package simulation

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"pipelinedht/cmd/internal/member"
	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/node/datadir"
	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

func TestRecoveredNodeReportsMissingPartitions(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := numbered("n", 3)
		for _, name := range names {
			c.start(name, func(cfg *Config) { cfg.Replicas = 2 })
		}
		c.join("n2", "n1")
		c.join("n3", "n1")
		all := numbered("k", 90)
		c.putAll("n1", all, "v")
		c.awaitOneMap(names)

		m, self := c.nodes["n3"].Ring(), c.nodes["n3"].Membership().Record.Node
		c.kill("n1", "n2")
		c.awaitQuorumLoss("n3")

		var missing []partition.ID
		for i, row := range m.Rows {
			if !slices.Contains(row.InSync, self) {
				missing = append(missing, partition.ID(i))
			}
		}
		if len(missing) == 0 || len(missing) == len(m.Rows) {
			t.Fatalf("n3 lacks %d of %d partitions", len(missing), len(m.Rows))
		}

		c.recover("n3", len(missing))
		c.acceptLoss("n3")
		c.awaitReady(c.nodes["n3"])
		for _, k := range all {
			want := "v"
			if slices.Contains(missing, partition.Of([]byte(k), len(m.Rows))) {
				want = "-"
			}
			c.expect(k, want, "n3")
		}
	})
}

// beginJoin puts a standalone node into the middle of a join with a cluster that is unreachable.
func beginJoin(t *testing.T, n *Node) {
	t.Helper()
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	const joinID = 7
	if err := n.Membership().Raft.Propose(ctx, &fsm.Departing{JoinID: joinID}); err != nil {
		t.Fatal(err)
	}
	err := n.State().Update(func(s *datadir.State) {
		s.LastGeneration++
		record := member.Record{
			Generation: s.LastGeneration, Incarnation: 1, Settings: s.Membership.Settings,
			Node: s.Membership.Node + 1, Cluster: s.Membership.Cluster + 1,
		}
		s.Join = &datadir.JoinIntent{ID: joinID, Membership: record, Name: "a", Address: "a:1", Timestamp: 1, Contacts: []string{"b:1"}}
	})
	if err != nil {
		t.Fatal(err)
	}
}

// The Raft votes of the joiner's new ID are lost, so the node abandons that ID and keeps its data.
func TestJoinRollsBackIfRaftDirIsCorrupt(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		disk := func(cfg *Config) { cfg.DataDir = dir }
		n := c.start("a", disk)
		c.put("a", "k", "v")
		beginJoin(t, n)
		db := filepath.Join(datadir.RaftDir(n.DataDir(), n.State().Get().Join.Membership.Generation), "raft.db")
		c.stop("a")
		if err := errors.Join(os.MkdirAll(filepath.Dir(db), 0o700), os.WriteFile(db, make([]byte, 1<<16), 0o600)); err != nil {
			t.Fatal(err)
		}
		c.start("a", disk)
		c.expect("k", "v", "a")
		c.start("c", inMemoryByChoice)
		c.join("c", "a")
		c.expect("k", "v", "a", "c")
	})
}

// Only the Raft directory is lost, and no other node has the data.
func TestRecoverDirectoryKeepsData(t *testing.T) {
	dir, log := memoryDir(t), slog.New(slog.DiscardHandler)
	runSim(t, func(c *cluster) {
		disk := func(cfg *Config) { cfg.DataDir = dir }
		c.start("a", disk)
		all := numbered("k", 20)
		c.putAll("a", all, "v")
		c.awaitIndex("a")
		c.stop("a")

		_, err := node.RecoverDirectory(dir, log)
		errIs(t, err, node.ErrNothingLost)
		if err := os.RemoveAll(datadir.RaftDir(dir, 1)); err != nil {
			t.Fatal(err)
		}
		if kept, err := node.RecoverDirectory(dir, log); err != nil || kept == 0 {
			t.Fatalf("kept %d partitions, %v", kept, err)
		}

		var lines logBuffer
		c.start("a", disk, func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&lines, nil)) })
		c.expectOnly("a", nil, append(all, "absent")) // the node cannot tell a missing key from a missing replica
		expectWords(t, describe(c.client("a").Do("GET", "/", nil)), "503 ", "dht raft recover --lose-data")
		expectWords(t, c.status("a").Summary, "no key can be read or written until the recovery is complete")
		c.send("a", "GET", "/readyz", "")
		lines.expect(t, "WARN", "refuses all keys", "dht raft recover --lose-data")

		c.acceptLoss("a")
		c.send("a", "GET", "/", "")
		c.expectAll(all, "v", "a")
		c.put("a", "later", "v")
		all = append(all, "later")
		c.expectListed(all, "a")

		c.start("b", inMemoryByChoice)
		c.join("a", "b")
		c.expectAll(all, "v", "a", "b")
		c.expectListed(all, "a", "b")
	})
}

// recover checks a running node's recovery plan, and recovers the node.
func (c *cluster) recover(name string, missing int) {
	c.t.Helper()
	if plan := c.recoveryPlan(name); plan.Name != name || len(plan.Missing) != missing {
		c.t.Errorf("what %s would keep: %+v, want a plan with %d partitions missing", name, plan, missing)
	}
	if err := c.nodes[name].Recover(context.Background()); err != nil {
		c.t.Fatalf("recover %s: %v", name, err)
	}
}

func TestInMemoryNodeIsRecoveredOnline(t *testing.T) {
	runSim(t, func(c *cluster) {
		all := c.startThree()
		errIs(t, c.nodes["a"].Recover(context.Background()), admin.ErrConflict)
		c.kill("b", "c")
		errIs(t, c.nodes["a"].Recover(context.Background()), admin.ErrConflict) // it may only be an election
		// A leave that waits for the cluster does not keep the node from being recovered.
		errIs(t, c.nodes["a"].Leave(context.Background(), false), partition.ErrNodesMissing)
		c.awaitQuorumLoss("a")
		c.recover("a", 0)
		c.awaitReady(c.nodes["a"])
		c.expectPeers("a")
		c.expectAll(all, "v", "a")
		c.expectListed(all, "a")
		c.put("a", all[0], "new")
		c.start("b")
		c.join("b", "a")
		c.expect(all[0], "new", "a", "b")
		c.expect(all[1], "v", "a", "b")
		errIs(t, c.nodes["a"].Recover(context.Background()), admin.ErrConflict)
	})
}

// A quorum of the old nodes returns, and learns that the cluster was recovered without them. They are then recovered
// too, and join.
func TestLostNodesCanRejoinClusterThatWasRecoveredWithoutThem(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c")
		c.join("b", "a")
		c.join("c", "a")
		all := numbered("k", 30)
		c.putAll("a", all, "v")

		start := m.kill([]string{"b", "c"})
		c.awaitQuorumLoss("a")
		c.recover("a", 0)
		c.put("a", all[0], "new")
		c.put("a", "later", "v")
		all = append(all, "later")
		c.expectListed(all, "a")

		start("b")
		m.open("c", withJoin("a:1"))
		for _, name := range []string{"b", "c"} {
			c.awaitNotReady(name, "recovered without it")
			c.recover(name, 0)
			c.join(name, "a")
		}

		c.expectPeers("a", "b", "c")
		c.expect(all[0], "new", "a", "b", "c")
		c.expectAll(all[1:], "v", "a", "b", "c")
		c.expectListed(all, "a", "b", "c")

		// It stays recovered after a restart.
		m.kill([]string{"a"})("a")
		c.awaitReady(c.nodes["a"])
		c.expect(all[0], "new", "a", "b", "c")
	})
}

// The node was removed, and stopped. When it restarts the others are gone, so no peer confirms the removal.
func TestRemovedNodeCanRecoverItsDataWhenAllPeersAreDown(t *testing.T) {
	for name, remove := range map[string]func(c *cluster){
		"while it runs": func(c *cluster) { c.remove("a", c.node("c").Membership().Record.Node) },
		"while it is cut off, so that its log lacks it": func(c *cluster) {
			heal := c.cutOff("c", "a", "b")
			time.Sleep(10 * time.Second)
			if _, err := c.forget("a", "c", false); err != nil {
				c.t.Fatal(err)
			}
			heal()
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, "a", "b", "c")
				c.joinFirst(m.names)
				all := numbered("k", 300)
				c.putAll("a", all, "v")
				c.awaitOneMap(m.names)

				remove(c)
				c.awaitNotReady("c", "removed")
				m.kill(m.names)("c")
				c.awaitQuorumLoss("c")
				c.recover("c", 0)
				c.acceptLoss("c")
				c.expectAll(all, "v", "c")

				// The others come back after all. Their cluster has lost nothing, and continues.
				for _, name := range []string{"a", "b"} {
					m.open(name, withJoin("c:1"))
				}
				c.awaitReady(c.node("a"))
				c.expectAll(all, "v", "a", "b")
			})
		})
	}
}

// A node is cut off during its merge. The cluster may be lost then, or continue without it.
//
//test:race
func TestNodeRecoveredDuringMergeLosesNothing(t *testing.T) {
	dir := memoryDir(t)
	disk := func(cfg *Config) { cfg.DataDir = dir }
	for _, replicas := range []int{3, 1, 0} { // 0: one, and the node has lost its Raft directory
		runSim(t, func(c *cluster) {
			c.start("a", inMemoryByChoice, func(cfg *Config) { cfg.Replicas = max(replicas, 1) })
			c.start("b", inMemoryByChoice)
			c.start("c", func(cfg *Config) {
				if replicas == 0 {
					disk(cfg)
				}
			})
			c.joinFirst([]string{"a", "b", "c"})
			c.putAll("a", numbered("old", 100), "v")

			c.standAlone("c")
			all := slices.Concat(c.keys("c"), numbered("k", 3000))
			c.putAll("c", all[len(all)-3000:], "v")

			c.net.slow(5 * time.Millisecond)
			joined, heal := c.cutOffInMerge(1500, "a", "b")
			c.awaitQuorumLoss("c")

			if replicas > 0 {
				if err := c.node("c").Recover(c.ctx); err != nil {
					t.Fatal(err)
				}
				errIs(t, <-joined, partition.ErrUnavailable)
			} else {
				raft := datadir.RaftDir(dir, c.node("c").Membership().Record.Generation)
				c.stop("c")
				_, err := node.RecoverDirectory(dir, slog.New(slog.DiscardHandler))
				errIs(t, err, node.ErrNothingLost)
				if err := os.RemoveAll(raft); err != nil {
					t.Fatal(err)
				}
				if _, err := node.RecoverDirectory(dir, slog.New(slog.DiscardHandler)); err != nil {
					t.Fatal(err)
				}
				c.start("c", disk)
			}

			c.acceptLoss("c")
			c.expectAll(all, "v", "c")
			if heal(); replicas == 3 { // with one replica, c's partitions would have to be reset first
				c.join("c", "a")
				c.expectAll(all, "v", "a", "b", "c")
			}
		})
	}
}

// An operator has recovered a node that was only cut off, and joins it to the others again. When they later have no
// leader for a moment, they must not think that their cluster was abandoned.
func TestNodeRecoveredByMistakeCanRejoin(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c")
		c.join("b", "a")
		c.join("c", "a")
		heal := c.cutOff("c", "a", "b")
		c.awaitQuorumLoss("c")
		c.recover("c", 0)
		c.put("c", "k", "v")
		heal()
		c.join("c", "a")
		c.awaitOneMap([]string{"a", "b", "c"})
		start := m.kill([]string{"a", "b"})
		time.Sleep(5 * time.Second)
		start("a")
		start("b")
		c.awaitReady(c.node("a"))
		c.expect("k", "v", "a", "b", "c")
	})
}

// An operator recovers a node that was only cut off, and that has the only replica of some partitions. The other nodes
// forget its old ID, and merge the data when it joins with its new ID.
func TestMistakenlyRecoveredNodeBringsBackUnreplicatedKeysOnRejoin(t *testing.T) {
	runSim(t, func(c *cluster) {
		all := c.startUnreplicated()
		was := c.node("c").Membership().Record.Node
		heal := c.cutOff("c", "a", "b")
		c.awaitQuorumLoss("c")
		if err := c.node("c").Recover(c.ctx); err != nil {
			t.Fatal(err)
		}
		heal()
		joined := make(chan error, 1)
		go func() { _, err := c.tryJoin("c", "a"); joined <- err }()
		time.Sleep(20 * time.Second)
		if report, err := c.forget("a", was.String(), true); err != nil || report.Lost == 0 {
			t.Errorf("forget what c was: %+v, %v", report, err)
		}
		if err := <-joined; err != nil {
			t.Fatal(err)
		}
		c.expectAll(all, "v", "a", "b", "c")
	})
}

// A node that starts without a quorum waits for it, but can be recovered.
func TestNodeStartedWithoutQuorumCanBeRecovered(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c")
		c.join("b", "a")
		c.join("c", "a")
		c.put("a", "k", "v")
		m.kill([]string{"b", "c"})
		m.kill([]string{"a"})("a")
		c.awaitQuorumLoss("a")
		c.recover("a", 0)
		c.awaitReady(c.nodes["a"])
		c.expect("k", "v", "a")
	})
}
