package simulation

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

// These tests check that a cluster does not call a key missing which a joiner or a survivor may still bring.

// interruptImport lets c join a and b with many keys, and cuts c off in the middle of its import. It returns a key that
// the cluster still lacks.
func (c *cluster) interruptImport() (pending string, joined <-chan error, heal func()) {
	c.startCluster("a", "b")
	c.put("a", "present", "v")
	c.start("c")
	c.putAll("c", numbered("k", 2000), "100")
	pending = c.keyOfEach()[c.partitions-1] // the import goes by partition
	c.put("c", pending, "100")

	c.net.slow(5 * time.Millisecond)
	joined, heal = c.cutOffInMerge(100, "a", "b")
	return pending, joined, heal
}

func TestRequestsForMissingKeysFailUntilJoinerHasImportedItsKeys(t *testing.T) {
	runSim(t, func(c *cluster) {
		pending, joined, heal := c.interruptImport()
		ctx, table := context.Background(), c.node("a").Table()
		lock := partition.Op{Kind: partition.OpPut, Key: []byte(pending), Value: []byte("1"), Condition: partition.Condition{IfAbsent: true}}

		_, err := read(ctx, c.node("a"), pending)
		errIs(t, err, partition.ErrUnavailable)
		_, _, err = table.Write(ctx, lock)
		errIs(t, err, partition.ErrUnavailable)
		_, err = table.Transact(ctx, &txn.Request{Operations: []txn.Operation{{Op: lock}}})
		errIs(t, err, partition.ErrUnavailable)
		_, err = table.List(ctx, partition.Listing{Bytes: 1 << 20})
		errIs(t, err, partition.ErrUnavailable)

		batch := []*partition.Request{{Op: lock}, {Op: partition.Op{Kind: partition.OpPut, Key: []byte("plain"), Value: []byte("v")}}}
		table.Batch(ctx, batch)
		errIs(t, batch[0].Err, partition.ErrUnavailable)
		harness.Must(t, batch[1].Err)
		c.expectAll([]string{"present", "plain"}, "v", "a")

		heal()
		if err := <-joined; !errors.Is(err, partition.ErrUnknown) { // without a quorum the request may end, but the join continues
			harness.Must(t, err)
		}
		c.eventually(time.Minute, "imported", func() error {
			_, err := read(ctx, c.node("a"), "absent")
			return err
		})
		c.expect(pending, "100", abc...)
		c.expect("absent", "-", abc...)
	})
}

func TestForgettingDeadJoinerEndsWaitForItsKeys(t *testing.T) {
	runSim(t, func(c *cluster) {
		pending, joined, _ := c.interruptImport()
		c.kill("c")
		expectWords(t, <-joined, "will not resume")
		time.Sleep(10 * time.Second)
		expectWords(t, c.status("a").Reasons, "c has joined", "dht forget c")

		_, err := c.forget("a", "c", false)
		harness.Must(t, err)
		c.expect(pending, "-", "a")
	})
}

func TestJoinerWithoutNewKeysDelaysNoRequest(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startThree()
		c.leave("c")
		c.start("d")
		c.net.slow(5 * time.Millisecond)
		a := c.node("a")
		c.net.onSend(func(string) {
			if slices.ContainsFunc(a.Ring().Peers, func(p partition.Peer) bool { return p.BringsKeys }) {
				t.Error("the cluster waits for a joiner that has no keys to import")
			}
		})
		c.join("c", "a")
		c.join("d", "a")
		c.net.onSend(func(string) {})
	})
}

// recoverSurvivors starts five nodes with two replicas of each key, kills three, and recovers the other two, d and e. It
// returns the keys of which each survivor has a replica, and all keys.
func (c *cluster) recoverSurvivors() (held map[string][]string, all []string) {
	names := []string{"a", "b", "c", "d", "e"}
	c.replicas = 2
	c.startCluster(names...)
	all = c.keyOfEach()
	c.putAll("a", all, "v")
	c.awaitOneMap(names)
	c.awaitVoters(names)

	m := c.node("a").Ring()
	c.kill(abc...)
	held = make(map[string][]string)
	for _, name := range []string{"d", "e"} {
		for p, row := range m.Rows {
			if slices.Contains(row.InSync, c.node(name).Membership().Record.Node) {
				held[name] = append(held[name], all[p])
			}
		}
		c.awaitQuorumLoss(name)
	}
	for name, keys := range held {
		c.recover(name, len(all)-len(keys))
	}
	return held, all
}

// expectOnly checks that a node serves the keys in served, and refuses the other keys in all.
func (c *cluster) expectOnly(name string, served, all []string) {
	c.t.Helper()
	for _, key := range all {
		if slices.Contains(served, key) {
			c.expect(key, "v", name)
			continue
		}
		errIs(c.t, execute(c.node(name), request{kind: get, key: key}).err, partition.ErrNodesMissing)
		errIs(c.t, execute(c.node(name), request{kind: put, key: key, value: "early"}).err, partition.ErrNodesMissing)
	}
}

// acceptLoss makes a recovered cluster serve the partitions that it lacks.
func (c *cluster) acceptLoss(name string) {
	c.t.Helper()
	harness.Must(c.t, c.node(name).AcceptLoss(context.Background()))
}

func TestRecoveredClusterRefusesLackingPartitionsUntilLossIsAccepted(t *testing.T) {
	t.Parallel()
	for name, first := range map[string]string{"survivors join each other": "d", "survivors join a new node": "new"} {
		t.Run(name, func(t *testing.T) {
			runSim(t, func(c *cluster) {
				held, all := c.recoverSurvivors()
				if first == "new" {
					c.start("new")
					errIs(t, c.node("new").AcceptLoss(context.Background()), admin.ErrConflict)
					c.join("d", "new")
				}
				c.expectOnly(first, held["d"], all)

				c.join("e", first)
				brought := slices.Concat(held["d"], held["e"])
				c.expectOnly(first, brought, all)
				_, err := c.node("e").Table().List(context.Background(), partition.Listing{Bytes: 1 << 20})
				errIs(t, err, partition.ErrNodesMissing)
				s := c.status("e")
				expectWords(t, s.Health, string(status.Failing))
				expectWords(t, s.Reasons, "dht raft recover --lose-data")

				c.acceptLoss("e")
				lost := slices.DeleteFunc(all, func(key string) bool { return slices.Contains(brought, key) })
				c.expectAll(lost, "-", "d", "e")
				c.expectAll(brought, "v", "d", "e")
			})
		})
	}
}

func TestSurvivorDoesNotMakeUnrelatedClusterWait(t *testing.T) {
	runSim(t, func(c *cluster) {
		_, all := c.recoverSurvivors()
		c.start("other")
		c.put("other", "own", "v")
		c.join("d", "other")
		c.putAll("other", all, "new")
	})
}

func TestDeletePrefixWaitsForReturningNodeWithKeysThatClusterHasLost(t *testing.T) {
	t.Parallel()
	forget := func(c *cluster, name string, others ...string) (heal func()) {
		heal = c.cutOff(name, others...)
		report, err := c.forget("a", name, true)
		if err != nil || report.Lost == 0 {
			c.t.Fatalf("forget %s with its data: %+v, %v", name, report, err)
		}
		return heal
	}
	for name, depart := range map[string]func(*cluster){
		"it was forgotten": func(c *cluster) {
			forget(c, "d", abc...)()
			c.awaitNotReady("d", "removed")
			c.leave("d")
		},
		"it left before the loss": func(c *cluster) {
			c.leave("d")
			c.awaitVoters(abc)
			forget(c, "b", "a", "c")
		},
	} {
		t.Run(name, func(t *testing.T) {
			runSim(t, func(c *cluster) {
				c.replicas = 1
				c.startCluster("a", "b", "c", "d")
				user := c.goClient("a")
				defer user.Close()
				c.putMany(user, numbered("t/", 1000))
				depart(c)

				c.net.slow(20 * time.Millisecond)
				joined := background(c, func() admin.JoinReport { return c.join("d", "a") })
				_, err := c.node("a").Membership().Raft.WaitFor(c.ctx, func(m *partition.Map) bool {
					return slices.ContainsFunc(m.Peers, func(p partition.Peer) bool { return p.Importing })
				})
				harness.Must(t, err)
				c.deletePrefix(user, "t/")

				if report := <-joined; report.Imported == 0 {
					t.Errorf("got %+v, want some keys imported", report)
				}
				harness.Must(t, c.checkCount(user, "t/", 0))
			})
		})
	}
}

// The returning node's merge waits for the partitions that are down, and imports their old keys once they are given up.
func TestDeletePrefixWaitsForReturningNodeWithKeysThatClusterLosesDuringJoin(t *testing.T) {
	t.Parallel()
	for name, depart := range map[string]func(*cluster) (lost string){
		"it was recovered": func(c *cluster) string {
			formerID := c.node("d").Membership().Record.Node
			defer c.cutOff("d", abc...)()
			c.awaitQuorumLoss("d")
			harness.Must(c.t, c.node("d").Recover(c.ctx))
			return formerID.String()
		},
		"it left before another node failed": func(c *cluster) string {
			c.leave("d")
			c.awaitVoters(abc)
			c.kill("b")
			time.Sleep(10 * time.Second)
			return "b"
		},
	} {
		t.Run(name, func(t *testing.T) {
			runSim(t, func(c *cluster) {
				c.replicas = 1
				c.startCluster("a", "b", "c", "d")
				user := c.goClient("a")
				defer user.Close()
				c.putMany(user, numbered("t/", 4000))
				c.putMany(user, numbered("early/", 400))
				lost := depart(c)

				joined := background(c, func() admin.JoinReport { return c.join("d", "a") })
				time.Sleep(20 * time.Second)
				// A wait for a node that has left cleanly would make the healthy partitions refuse missing keys too.
				if _, isAwaited := c.node("a").Ring().AwaitedImporter(0); isAwaited != (lost != "b") {
					t.Errorf("before any partition is given up, the cluster waits for the import of d: %t", isAwaited)
				}
				c.net.slow(20 * time.Millisecond)
				early := background(c, func() error { // it is still waiting when the partitions are given up
					_, err := user.DeletePrefix(c.ctx, "early/", nil)
					return err
				})
				time.Sleep(time.Second)
				_, err := c.forget("a", lost, true)
				harness.Must(c.t, err)
				c.deletePrefix(user, "t/")
				harness.Must(c.t, <-early)

				if report := <-joined; report.Imported == 0 {
					t.Errorf("got %+v, want some keys imported", report)
				}
				harness.Must(c.t, c.checkCount(user, "t/", 0))
				harness.Must(c.t, c.checkCount(user, "early/", 0))
			})
		})
	}
}
