package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

func TestForgetRemovesDownPeer(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b", "c")
		all := numbered("k", 50)
		c.putAll("a", all, "v")
		_, err := c.forget("a", "c", false)
		errIs(t, err, admin.ErrConflict)
		_, err = c.forget("a", "a", true)
		errIs(t, err, admin.ErrConflict)
		_, err = c.forget("a", "x", false)
		errIs(t, err, admin.ErrNoPeer)

		heal := c.cutOff("c", "a", "b")
		report, err := c.forget("b", "c", false)
		if err != nil || !report.Gone || report.Lost != 0 {
			t.Fatalf("forget c: %+v, %v", report, err)
		}
		c.awaitOneMap([]string{"a", "b"})
		c.expectPeers("a", "b")
		c.expectAll(all, "v", "a", "b")
		heal()
		c.awaitNotReady("c", "removed")
		_, err = read(context.Background(), c.nodes["c"], "k1")
		errIs(t, err, partition.ErrUnavailable)
		_, err = c.forget("c", "a", true)
		errIs(t, err, partition.ErrUnavailable)
		if _, err = c.tryJoin("c", "a"); !errors.Is(err, admin.ErrConflict) || !strings.Contains(err.Error(), "run dht leave --addr THIS_NODE") {
			t.Errorf("c joins again before it has left: got %v, want a word on what to do", err)
		}
		c.leave("c")
		c.expectAll(all, "v", "c")
		if report := c.join("c", "a"); report.Imported != 0 {
			t.Errorf("c joins again: got %+v, want nothing imported", report)
		}
		c.expectPeers("a", "b", "c")
		c.expectAll(all, "v", "a", "b", "c")
	})
}

func TestRemovingNodeWithLastReplicaRequiresConsentToDataLoss(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startUnreplicated()
		lost := c.keys("c")
		if len(lost) == 0 {
			t.Fatal("c has no key")
		}

		heal := c.cutOff("c", "a", "b")
		_, err := c.forget("a", "c", false)
		errIs(t, err, admin.ErrConflict)
		if !strings.Contains(err.Error(), "--lose-data") {
			t.Errorf("no word on the remedy: %v", err)
		}

		report, err := c.forget("a", "c", true)
		if err != nil || report.Lost == 0 || !report.Gone {
			t.Fatalf("forget c with its data: %+v, %v", report, err)
		}
		c.awaitOneMap([]string{"a", "b"})
		c.expectPeers("a", "b")
		c.expectAll(lost, "-", "a", "b")
		c.put("b", lost[0], "new")

		heal()
		c.awaitNotReady("c", "removed")
		_, err = read(context.Background(), c.nodes["c"], lost[0])
		errIs(t, err, partition.ErrUnavailable)

		c.leave("c")
		c.expectAll(lost, "v", "c")
		c.join("c", "a") // no other node has what was given up
		c.expect(lost[0], "new", "a", "b", "c")
		c.expectAll(lost[1:], "v", "a", "b", "c")
	})
}

// The other nodes have rejoined with new IDs, so the forgotten peer can recognize them only by address.
func TestNodeLearnsOfItsRemovalAfterAllPeersChangeIDs(t *testing.T) {
	runSim(t, func(c *cluster) {
		others := []string{"a", "b", "d"}
		c.startCluster("a", "b", "c", "d")
		heal := c.cutOff("c", others...)
		if _, err := c.forget("a", "c", false); err != nil {
			t.Fatal(err)
		}
		for i, name := range others {
			c.leave(name)
			c.join(name, others[(i+1)%len(others)])
		}
		heal()
		c.awaitNotReady("c", "removed")
	})
}

// A forgotten peer keeps the data of its partitions, although the cluster has reset them.
func TestForgottenPeerKeepsItsData(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startUnreplicated()
		had := c.keys("c")
		heal := c.cutOff("c", "a", "b")
		if report, err := c.forget("a", "c", true); err != nil || report.Lost == 0 {
			t.Fatalf("forget c with its data: %+v, %v", report, err)
		}
		heal()
		c.awaitNotReady("c", "removed")
		c.leave("c")
		for _, k := range had {
			c.expect(k, "v", "c")
			c.expect(k, "-", "a", "b")
		}
		c.join("c", "a")
		c.expectAll(had, "v", "a", "b", "c")
	})
}

// The peer's old records are no new writes, so they do not conflict with keys that the cluster has written again.
//
// Raft makes one last attempt to replicate to a removed server, after a backoff. With an outage of 6 s, that attempt usually reaches
// the restarted peer. The test repeats until it has.
func TestForgottenPeerThatKnowsOfResetRejoinsAfterClusterRewroteItsKey(t *testing.T) {
	t.Parallel()
	knowsOfReset := false
	for attempt := 0; attempt < 20 && !knowsOfReset; attempt++ {
		runSim(t, func(c *cluster) {
			m := newMachines(c, memoryDir(c.t), "a", "b", "c")
			m.openAll(func(cfg *Config) { cfg.Replicas = 1 })
			c.joinFirst([]string{"a", "b", "c"})
			c.putAll("a", numbered("k", 60), "v")
			had := c.keys("c")

			restart := m.kill([]string{"c"})
			time.Sleep(6 * time.Second)
			if report, err := c.forget("a", "c", true); err != nil || report.Lost == 0 {
				t.Fatalf("forget c with its data: %+v, %v", report, err)
			}
			restart("c")
			c.put("a", had[0], "later")
			time.Sleep(15 * time.Second)
			knowsOfReset = slices.ContainsFunc(c.node("c").Membership().Raft.Map().Rows, func(r partition.Row) bool { return r.ResetAt > 0 })

			c.leave("c")
			isAwaited := background(c, func() bool {
				ctx, cancel := timeout(time.Minute)
				defer cancel()
				_, err := c.node("a").Membership().Raft.WaitFor(ctx, func(m *partition.Map) bool { return m.CheckImported(0) != nil })
				return err == nil
			})
			c.join("c", "a")
			if !<-isAwaited && knowsOfReset {
				t.Error("the cluster has not held the requests for missing keys during c's import")
			}
			c.expect(had[0], "later", "a", "b", "c")
			c.expectAll(had[1:], "v", "a", "b", "c")
		})
	}
	if !knowsOfReset {
		t.Error("c has never learned that its partitions were reset")
	}
}

// A peer that returns after it was forgotten, but before it was dropped from the map, hands over its replicas.
func TestRemovedLivePeerHandsOverAndKeepsItsData(t *testing.T) {
	runSim(t, func(c *cluster) {
		all := c.startUnreplicated()
		had := c.keys("c")
		ctx, cancel := timeout(time.Minute)
		defer cancel()
		if err := c.nodes["a"].Membership().Raft.Propose(ctx, &fsm.RemovePeer{ID: c.nodes["c"].Membership().Record.Node}); err != nil {
			t.Fatal(err)
		}
		c.awaitNotReady("c", "removed")
		c.expectAll(all, "v", "a", "b")
		c.leave("c")
		for _, k := range had {
			c.expect(k, "v", "c")
			c.put("a", k, "new")
		}
		c.join("c", "a")
		c.expectAll(had, "new", "a", "b", "c")
	})
}

// startOutOfSync starts five nodes with two replicas. It returns two that share keys, and these keys. Both
// nodes are cut off: first older, while the keys were "old", then newer, which alone has them as "new".
func (c *cluster) startOutOfSync() (older, newer string, rest, keys []string, heal func(name string)) {
	c.t.Helper()
	names := []string{"a", "b", "c", "d", "e"}
	for _, name := range names {
		c.start(name, func(cfg *Config) { cfg.Replicas, cfg.ReplaceAfter = 2, time.Hour })
	}
	c.joinFirst(names)
	c.awaitOneMap(names)
	c.eventually(time.Minute, "five voters", func() error {
		if voters := c.node("a").Membership().Raft.Status().Voters; len(voters) < len(names) {
			return fmt.Errorf("the voters are %v", voters)
		}
		return nil
	})

	m := c.node("a").Ring()
	pair := m.Rows[0].InSync
	for _, key := range numbered("k", 200) {
		if slices.Equal(m.Rows[partition.Of([]byte(key), len(m.Rows))].InSync, pair) {
			keys = append(keys, key)
		}
	}

	first, _ := m.Peer(pair[0])
	second, _ := m.Peer(pair[1])
	older, newer = first.Name, second.Name
	rest = slices.DeleteFunc(names, func(name string) bool { return name == older || name == newer })

	c.putAll(rest[0], keys, "old")
	heals := map[string]func(){older: c.net.partition(older+":1", "")}
	c.putAll(rest[0], keys, "new")
	time.Sleep(5 * time.Second) // also partitions without a write drop the older one
	heals[newer] = c.net.partition(newer+":1", "")
	return older, newer, rest, keys, func(name string) { heals[name]() }
}

func TestPartitionRollsBackToStaleReplicaWhenUpToDateNodeIsRemoved(t *testing.T) {
	t.Parallel()
	for _, isBack := range []bool{true, false} {
		runSim(t, func(c *cluster) {
			older, newer, rest, keys, heal := c.startOutOfSync()
			if isBack {
				heal(older)
			}
			_, err := c.forget(rest[0], newer, false)
			errIs(t, err, admin.ErrConflict)
			if report, err := c.forget(rest[0], newer, true); err != nil || report.Lost > 0 || report.RolledBack == 0 {
				t.Fatalf("the older node is back: %v; forget: %+v, %v, want nothing lost and something rolled back", isBack, report, err)
			}
			if !isBack {
				if s := c.status(rest[0]); !strings.Contains(strings.Join(s.Reasons, "\n"), "only "+older) {
					t.Errorf("the reasons are %q, want them to name %s", s.Reasons, older)
				}
				heal(older)
			}
			c.awaitOneMap(append(rest, older))
			c.expectAll(keys, "old", rest...)
			c.putAll(rest[1], keys, "later")
			c.expectAll(keys, "later", older)
		})
	}
}

func TestPartitionIsEmptiedOnlyAfterLastStaleReplicaIsRemoved(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		older, newer, rest, keys, _ := c.startOutOfSync()
		if _, err := c.forget(rest[0], newer, true); err != nil {
			t.Fatal(err)
		}
		_, err := c.forget(rest[0], older, false)
		errIs(t, err, admin.ErrConflict)
		if report, err := c.forget(rest[0], older, true); err != nil || report.Lost == 0 || report.RolledBack > 0 {
			t.Fatalf("forget the last one: %+v, %v, want partitions lost and none rolled back", report, err)
		}
		c.expectAll(keys, "-", rest...)
	})
}

// The forgotten node returns. Whether Raft still replicates the removal to it depends on timing.
func TestRolledBackWritesAreRecoveredWhenForgottenPeerRejoins(t *testing.T) {
	t.Parallel()
	for _, hearsOfIt := range []bool{false, true} {
		runSim(t, func(c *cluster) {
			older, newer, rest, keys, heal := c.startOutOfSync()
			heal(older)
			if _, err := c.forget(rest[0], newer, true); err != nil {
				t.Fatal(err)
			}
			c.expectAll(keys, "old", rest[0])
			c.put(rest[0], keys[0], "later")
			forgotten := c.node(rest[0]).Ring().Version
			heal(newer)
			c.awaitNotReady(newer, "removed")
			c.leave(newer)
			if hearsOfIt {
				c.node(newer).Membership().Record.Bootstrap.Version = forgotten
			}
			c.join(newer, rest[0])
			c.expect(keys[0], "later", rest...)
			c.expectAll(keys[1:], "new", rest...)
		})
	}
}
