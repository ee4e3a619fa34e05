package simulation

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

// joinLosingData is like join, with --lose-data.
func (c *cluster) joinLosingData(name, other string) admin.JoinReport {
	c.t.Helper()
	report, err := tryJoinLosingData(c.node(name), other)
	if err != nil {
		c.t.Fatalf("%s joins %s with --lose-data: %v", name, other, err)
	}
	return report
}

func tryJoinLosingData(n *Node, other string) (admin.JoinReport, error) {
	ctx, cancel := timeout(5 * time.Minute)
	defer cancel()
	return n.JoinLosingData(ctx, []admin.Contact{{Address: other + ":1"}})
}

// expectConflict checks that a join fails because of key.
func (c *cluster) expectConflict(name, other, key string) {
	c.t.Helper()
	_, err := c.tryJoin(name, other)
	errIs(c.t, err, admin.ErrConflict)
	expectWords(c.t, err, "both sides have written the key "+key, "dht join --lose-data")
}

func TestJoinFailsAndChangesNothingIfBothSidesWroteAKey(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, "a", "b", "c")
		c.join("c", "b")
		own := numbered("own", 300) // more than one request compares
		c.putAll("b", own, "v")
		c.put("a", "balance", "100")
		time.Sleep(time.Second)
		c.put("b", "balance", "1")

		c.expectConflict("c", "a", "balance")
		c.expectPeers("b", "c")
		c.leave("c")
		c.expectConflict("b", "a", "balance")
		c.expect("balance", "100", "a")
		c.expect(own[0], "-", "a")
		c.expect("balance", "1", "b")

		c.joinLosingData("b", "a")
		c.expect("balance", "1", "a", "b")
		c.expectAll(own, "v", "a")
	})
}

func TestClustersWithDisjointKeysMergeNodeByNode(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, "a", "b", "c")
		c.join("c", "b")
		ours, theirs := numbered("ours", 300), numbered("theirs", 300)
		c.putAll("a", ours, "v")
		c.putAll("b", theirs, "v")

		c.join("b", "a")
		c.join("c", "a")
		c.expectAll(append(ours, theirs...), "v", abc...)
	})
}

func TestJoinFailsIfJoinerWritesConflictingKeyDuringComparison(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, "a", "b")
		c.put("a", "balance", "100")
		c.putAll("b", numbered("own", 3000), "v")

		c.net.slow(50 * time.Millisecond)
		var joining sync.WaitGroup
		joining.Go(func() { c.expectConflict("b", "a", "balance") })
		time.Sleep(time.Second)
		c.put("b", "balance", "1")
		joining.Wait()
		c.expect("balance", "100", "a")
		c.expect("balance", "1", "b")
	})
}

func TestOnlyOneOfTwoSimultaneousJoinersBringsTheSameKey(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, abc...)
		c.put("b", "k", "of b")
		time.Sleep(time.Second)
		c.put("c", "k", "of c")

		c.net.slow(10 * time.Millisecond)
		var errB, errC error
		var joining sync.WaitGroup
		joining.Go(func() { _, errB = c.tryJoin("b", "a") })
		joining.Go(func() { _, errC = c.tryJoin("c", "a") })
		joining.Wait()

		expectWords(t, errors.Join(errB, errC), "both sides have written the key k")
		c.expect("k", "of b", "b")
		c.expect("k", "of c", "c")
	})
}

func TestLeaverRejoinsUnlessBothSidesWroteAKeySinceItLeft(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, abc...).formCluster(abc...)
		all := numbered("k", 60)
		c.putAll("a", all, "old")

		harness.Must(t, c.node("c").Leave(context.Background(), true))
		kept := c.keys("c")
		c.putAll("a", kept[1:], "new")
		c.put("c", kept[0], "new")
		c.join("c", "a")
		c.expectAll(kept, "new", abc...)

		harness.Must(t, c.node("c").Leave(context.Background(), true))
		key := c.keys("c")[0]
		c.put("a", key, "here")
		c.del("c", key)
		c.expectConflict("c", "a", key)
	})
}

func TestTrialNodeWithJoinFlagDoesNotOverwriteCluster(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "trial")
		c.put("a", "k", "production")
		time.Sleep(time.Second)
		c.put("trial", "k", "trial")

		c.stop("trial")
		m.open("trial", withJoin("a:1"))
		time.Sleep(manyPolls)
		c.expect("k", "production", "a")
		c.awaitNotReady("trial", "dht join --lose-data --addr THIS_NODE a:1")
		c.expectNoKeys("trial")

		c.joinLosingData("trial", "a")
		c.awaitOneCluster("a", "trial")
	})
}

// The comparison takes longer than discovery waits for one attempt to join.
func TestNodeWithManyKeysJoinsByItself(t *testing.T) {
	t.Parallel()
	for name, clusterKeys := range map[string][]string{"empty cluster": nil, "other keys": {"k"}} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, "a", "b")
				c.putAll("a", clusterKeys, "v")
				own := numbered("own", 4000)
				c.putAll("b", own, "v")

				c.stop("b")
				c.net.slow(100 * time.Millisecond)
				m.open("b", withJoin("a:1"))
				if clusterKeys == nil {
					time.Sleep(8 * time.Second)
					c.expectPeers("a", "b")
				} else {
					c.awaitNotReady("b", "comparing its keys")
					time.Sleep(15 * time.Second)
				}

				c.net.slow(0)
				c.awaitOneCluster("a", "b")
				c.expect(own[0], "v", "a")
			})
		})
	}
}

func TestWaitingNodeKeepsNamingConflictWhileItComparesAgain(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b")
		shared := c.keyOfEach()[c.partitions-1] // the comparison reaches it late, and so runs long enough to be reported
		c.put("a", shared, "of a")
		time.Sleep(time.Second) // equal versions would count as the same write
		c.put("b", shared, "of b")
		c.putAll("b", numbered("own", 4000), "v")

		c.stop("b")
		c.net.slow(100 * time.Millisecond)
		m.open("b", withJoin("a:1"))
		c.awaitNotReady("b", "comparing its keys")
		c.awaitNotReady("b", "both sides have written the key "+shared)
		for range 60 {
			time.Sleep(time.Second)
			expectWords(t, execute(c.node("b"), request{kind: get, key: shared}).err, "both sides have written the key "+shared)
		}
	})
}

func TestRecoveredNodeDoesNotOverwriteUnrelatedCluster(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c", "other")
		m.formCluster(abc...)
		c.put("other", "k", "other")
		time.Sleep(time.Second)
		c.put("a", "k", "v")
		c.kill("b", "c")
		c.awaitQuorumLoss("a")
		c.recover("a", 0)
		c.expectConflict("a", "other", "k")
	})
}

// Restored and imported records keep their old versions, so a replica's own timestamps say nothing about them.
func TestJoinFindsConflictInRestoredKey(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		startMachines(c, dir, "a", "b")
		c.put("a", "k", "v")
		restore := partition.Op{Kind: partition.OpRestore, Key: []byte("k"), Value: []byte("restored"), Timestamp: 1000}
		_, _, err := c.node("b").Table().Write(context.Background(), restore)
		harness.Must(t, err)
		c.expectConflict("b", "a", "k")
	})
}

func TestSecondClusterWithKeysStopsServingUntilOlderClusterIsGone(t *testing.T) {
	runSim(t, func(c *cluster) {
		heal := c.startSecondCluster()
		c.put("d", "second", "v")

		heal()
		time.Sleep(manyPolls)
		for _, name := range []string{"a", "d"} {
			expectWords(t, c.node(name).Ready(), "second cluster", "dht join --addr NODE")
		}
		c.expectNoKeys("a", "d")
		c.expect("second", "-", "b")

		c.kill("b", "c")
		c.awaitOneCluster("a", "d")
		c.expect("second", "v", "a", "d")
	})
}

// refuseJoiner starts node b with --join, while a and b both have the key that b compares last.
func (c *cluster) refuseJoiner(dir string) (shared string) {
	m := startMachines(c, dir, "a", "b")
	shared = c.keyOfEach()[c.partitions-1]
	c.putAll("a", c.keyOfEach(), "of a")
	time.Sleep(time.Second) // equal versions would count as the same write
	c.put("b", shared, "of b")
	c.putAll("b", numbered("own", 2000), "v")

	c.stop("b")
	m.open("b", withJoin("a:1"))
	c.awaitNotReady("b", "back up both sides")
	return shared
}

func TestRefusedJoinerServesBackupButNoOtherRequest(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		shared := c.refuseJoiner(dir)
		c.open("empty", withJoin("nobody:1"))
		time.Sleep(time.Second)
		_, err := c.node("empty").Table().OpenCut(context.Background(), txn.AllKeys)
		errIs(t, err, partition.ErrUnavailable)

		table := c.node("b").Table()
		cut, err := table.OpenCut(context.Background(), txn.AllKeys)
		harness.Must(t, err)
		keys := 0
		for p, holder := range cut.Holders {
			reserve := func(int) (func(), error) { return func() {}, nil }
			harness.Must(t, table.ReadCut(context.Background(), txn.View{Cut: cut.ID, Holder: holder}, partition.ID(p), nil, reserve,
				func(page partition.Page) error { keys += len(page.Items); return nil }))
		}
		harness.Must(t, table.ReleaseCut(context.Background(), cut.ID))
		if keys != 2001 {
			t.Errorf("the backup has %d keys, want 2001", keys)
		}

		errIs(t, execute(c.node("b"), request{kind: get, key: shared}).err, partition.ErrUnavailable)
		errIs(t, execute(c.node("b"), request{kind: put, key: shared}).err, partition.ErrUnavailable)
		errIs(t, c.tryList("b"), partition.ErrUnavailable)
		errIs(t, c.node("b").Ready(), partition.ErrUnavailable)
	})
}

func TestRefusedJoinerComparesOnlyTheConflictAgainUntilItIsGone(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		var reads atomic.Int64
		c.options = append(c.options, func(cfg *Config) { cfg.AfterRead = func() { reads.Add(1) } })
		shared := c.refuseJoiner(dir)

		whole := reads.Swap(0)
		time.Sleep(5 * time.Second)
		if got := reads.Load(); got == 0 || got >= whole {
			t.Errorf("the retries of five seconds have read %d keys, want some, but fewer than one comparison's %d", got, whole)
		}

		c.del("a", shared)
		c.awaitOneCluster("a", "b")
		c.expect(shared, "of b", "a")
	})
}
