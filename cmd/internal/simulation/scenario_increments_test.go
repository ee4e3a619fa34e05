package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/partition/storage"
	"pipelinedht/partition/txn"
	"pipelinedht/tests/harness"
)

// mustAdd adds a point that must be right.
func (ch *backupChain) mustAdd(name string) restorePointStats {
	ch.c.t.Helper()
	cost, err := ch.add(name)
	harness.Must(ch.c.t, err)
	return cost
}

// expectIncrement adds a point that must consist of so many lines.
func (ch *backupChain) expectIncrement(name, after string, lines int) {
	ch.c.t.Helper()
	cost := ch.mustAdd(name)
	if cost.whole > 0 || cost.lines != lines || cost.hasGivenUp || cost.isBehind {
		ch.c.t.Fatalf("after %s the point has %+v, want %d lines, no whole partition and no loss", after, cost, lines)
	}
}

func (ch *backupChain) expectFull(name, why string) {
	ch.c.t.Helper()
	cost := ch.mustAdd(name)
	if cost.whole != ch.c.partitions || !strings.Contains(cost.whyFull, why) {
		ch.c.t.Fatalf("the point has %+v, want a full one because of %q", cost, why)
	}
}

// hotCounters is how many keys outrunLogs writes. A batch executes lines of different keys together.
const hotCounters = 32

// outrunLogs adds to counters until no log has any earlier entry.
func (c *cluster) outrunLogs(name string) {
	c.t.Helper()
	const entries = 400 // for each partition; a log of 384 records is trimmed to 256
	var lines []string
	for i := 0; len(lines) < hotCounters; i++ {
		key := fmt.Sprint("hot/", i)
		if int(partition.Of([]byte(key), c.partitions)) == len(lines)%c.partitions {
			lines = append(lines, addLine(key, 1)+"\n")
		}
	}
	for _, rounds := range []int{entries * c.partitions / hotCounters, 1, 1} { // only a write trims, and only old records
		c.send(name, "POST", "/db", strings.Join(slices.Repeat(lines, rounds), ""), "Content-Type", "application/x-ndjson")
		time.Sleep(2100 * time.Millisecond)
	}
}

//test:race
func TestIncrementalBackupIncludesEachKindOfChange(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.partitions = 2
		c.startCluster("a", "b")
		c.putAll("a", numbered("k", 10), contentOf("1"))
		c.send("a", "PUT", "/db/expires?ttl=10", "v")
		c.send("a", "PUT", "/db/renewed?ttl=1h", "v")
		all, some := c.newBackupChain(""), c.newBackupChain("k")
		all.mustAdd("a")
		some.mustAdd("b")

		c.del("a", "k1")
		for _, key := range []string{"k2", "k3", "k4", "%FF"} { // each takes a page
			c.send("a", "PUT", "/db/"+key, strings.Repeat("v", 70<<10), "Content-Type", "text/css")
		}
		_, err := c.atomic("a", []string{addLine("k5", 1), addLine("k6", -1), `{"op":"delete","key":"k7"}`})
		harness.Must(t, err)
		c.send("a", "PATCH", "/db/renewed?ttl=2h", "")
		c.start("c")
		c.put("c", "imported", contentOf("v"))
		c.join("c", "a")
		time.Sleep(15 * time.Second)
		all.expectIncrement("b", "one change of each kind", 11)
		some.expectIncrement("c", "the same, with a prefix", 7)

		before := all.position
		idle := all.mustAdd("a")
		if idle != (restorePointStats{}) || all.position != before {
			t.Errorf("an idle point has %+v, and has moved from %s to %s", idle, before, all.position)
		}
	})
}

func TestBackupStaysIncrementalWhenPrimaryChanges(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 1
		names := []string{"a", "b", "c"}
		m := startMachines(c, dir, names...)
		m.formCluster(names...)
		keys := numbered("k", 20)
		c.putAll("a", keys, contentOf("old"))
		frequent, rare := c.newBackupChain(""), c.newBackupChain("")
		frequent.mustAdd("a")
		rare.mustAdd("a")
		changed := 0
		change := func(name string) {
			c.put(name, keys[changed], contentOf("new"))
			c.del(name, keys[changed+1])
			changed += 2
			c.outrunLogs(name)
		}
		expectPrimary := func(name string) {
			t.Helper()
			if c.node(name).Ring().Rows[0].Primary != c.peerNamed(name, name).ID {
				t.Fatalf("%s is not the primary", name)
			}
		}

		change("a")
		expectPrimary("a")
		start := m.kill([]string{"a"})
		frequent.expectIncrement("b", "a failover", 2+hotCounters)

		change("b")
		start("a")
		c.awaitOneMap(names)
		expectPrimary("a")
		frequent.expectIncrement("b", "a catch-up", 2+hotCounters)

		start = m.kill(names)
		for _, name := range names {
			start(name)
		}
		c.awaitOneMap(names)
		c.configure("a", admin.SettingsChange{Replicas: 1})
		c.awaitReplicas("a", 1)
		change("a")
		frequent.expectIncrement("a", "a restart of all", 2+hotCounters)

		expectPrimary("a")
		c.start("d", inMemoryByChoice)
		c.join("d", "a")
		c.configure("a", admin.SettingsChange{Replicas: 2})
		for _, name := range names {
			c.leave(name)
		}
		change("d")
		frequent.expectIncrement("d", "a move", 2+hotCounters)
		rare.expectIncrement("d", "all of that", changed+hotCounters)
	})
}

// pointAfterRollback starts a node twice from the same data, so that it assigns the same entry IDs to other writes.
func pointAfterRollback(t *testing.T) (cost restorePointStats, err error) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 1
		m := startMachines(c, dir, "a")
		ch := c.newBackupChain("")
		ch.mustAdd("a")
		fromCopy := m.copyDisk("a")
		c.awaitReady(c.node("a"))
		c.put("a", "lost", contentOf("v"))
		ch.expectIncrement("a", "a restart", 1)
		c.stop("a")
		c.start("a", fromCopy)
		c.put("a", "instead", contentOf("v"))
		cost, err = ch.add("a")
	})
	return cost, err
}

func TestFullBackupIsTakenAfterWholeClusterIsRolledBack(t *testing.T) {
	t.Parallel()
	cost, err := pointAfterRollback(t)
	if err != nil || cost.whyFull != txn.WhyRolledBack || !cost.rolledBack {
		t.Errorf("got %+v, %v", cost, err)
	}
}

// The primary starts from an old disk image while its follower is down. The follower then returns and restores the lost
// writes.
func TestBackupsStayCorrectWhenFollowerRestoresWritesLostByPrimary(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 1
		m := startMachines(c, dir, abc...)
		c.configure("a", admin.SettingsChange{Replicas: 2})
		m.formCluster(abc...)
		c.putAll("a", numbered("k", 5), contentOf("old"))
		early := c.newBackupChain("")
		early.mustAdd("a")
		fromImage := m.copyDisk("a")
		c.awaitOneMap(abc)
		c.put("a", "k1", contentOf("rescued"))
		c.del("a", "k2")
		frequent := *early
		frequent.expectIncrement("a", "a restart", 2)
		late := frequent

		startFollower := m.stop([]string{"b"})
		c.stop("a")
		c.start("a", fromImage)
		c.expect("k1", contentOf("old"), "a")
		c.putAll("a", numbered("instead", 2), contentOf("v")) // they get the sequences of the lost writes
		if cost := frequent.mustAdd("c"); cost.whole != 1 || !cost.isBehind {
			t.Errorf("after the rollback, the point has %+v", cost)
		}

		startFollower("b")
		c.awaitOneMap(abc)
		c.expect("k1", contentOf("rescued"), "a")
		frequent.expectIncrement("b", "the rescue", 2)
		early.expectIncrement("b", "the rollback and the rescue", 4)
		late.expectFull("b", "")
	})
}

// Node a restarts empty while it is cut off, and bootstraps a second cluster. Both clusters are backed up before they
// merge.
func TestClusterMergeForcesFullBackupOnlyForAbsorbedCluster(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.partitions = 2
		for _, name := range abc {
			c.start(name, withJoin("a:1"))
		}
		c.putAll("b", numbered("first", 5), contentOf("v"))
		c.stop("a")
		heal := c.cutOff("a", "b", "c")
		c.start("a", withJoin("a:1"))
		c.putAll("a", numbered("second", 7), contentOf("v"))
		first, second := c.newBackupChain(""), c.newBackupChain("")
		first.mustAdd("b") // it is newer than the versions that the merge will bring
		second.mustAdd("a")

		heal()
		c.eventually(time.Minute, "merged", func() error {
			if c.node("a").Ring().Cluster != c.node("b").Ring().Cluster {
				return errors.New("a is in the second cluster")
			}
			return nil
		})
		c.awaitOneCluster(abc...)
		first.expectIncrement("a", "the merge", 7)
		second.expectFull("a", "another cluster")
	})
}

func TestBackupCopiesWholePartitionsWhenPositionIsInvalid(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.partitions = 6
		keys := c.startUnreplicated()
		c.putAll("a", keys, contentOf("v"))
		c.awaitVoters([]string{"a", "b", "c"})
		ch := c.newBackupChain("")
		ch.mustAdd("a")

		c.kill("c")
		time.Sleep(10 * time.Second)
		_, err := c.forget("a", "c", true)
		harness.Must(t, err)
		c.putAll("a", numbered("other", 2*len(keys)), contentOf("v")) // the new logs pass the old sequences
		if cost := ch.mustAdd("a"); cost.whole != 2 || !cost.hasGivenUp {
			t.Errorf("after two partitions were given up, the point has %+v", cost)
		}
		ch.expectIncrement("a", "the point that has recorded the loss", 0)

		ch.position = ch.position[:len(ch.position)-2]
		ch.expectFull("a", "corrupt")

		c.kill("b")
		c.awaitQuorumLoss("a")
		c.recover("a", 3)
		c.acceptLoss("a")
		ch.expectFull("a", "another cluster")
	})
}

func (c *cluster) journalBytes(name string) (bytes int) {
	n := c.node(name)
	replicas, err := n.Store().Replicas(storage.Generation(1))
	harness.Must(c.t, err)
	for _, r := range replicas {
		harness.Must(c.t, n.Store().JournalBlocks(r.Slot, 0, func(_ partition.Seq, block []byte) bool {
			bytes += len(block)
			return true
		}))
	}
	return bytes
}

func TestJournalStaysBoundedWhenBackupsStop(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.partitions = 1
		c.start("a")
		expectJournal := func(when string, least, most int) {
			t.Helper()
			time.Sleep(6 * time.Second)
			size := c.journalBytes("a")
			if size < least || size > most {
				t.Fatalf("%s the journal has %d bytes, want %d to %d", when, size, least, most)
			}
		}
		c.outrunLogs("a")
		expectJournal("without a backup", 0, 0)

		ch := c.newBackupChain("")
		ch.mustAdd("a")
		c.putAll("a", numbered(strings.Repeat("k", 1000), 100), contentOf("v"))
		c.outrunLogs("a")
		expectJournal("after 100 kB of keys", 1, 32<<10)
		if cost := ch.mustAdd("a"); cost.whole != 1 {
			t.Errorf("with a journal that is too short, the point has %+v", cost)
		}

		mbr := c.node("a").Membership()
		harness.Must(t, mbr.Raft.AddBackupMark(c.ctx, 1, partition.Timestamp(time.Now().AddDate(0, 0, -8).UnixMicro())))
		expectJournal("eight days after the last mark", 0, 0)
	})
}

func TestBackupStaysIncrementalWhenDiskIsNearlyFull(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		c.partitions = 1
		disk := c.startSized("a", testDisk)
		ch := c.newBackupChain("k")
		ch.mustAdd("a")

		disk.leaveFree(testReserve + testReserve/2)
		c.put("a", "k", contentOf("v"))
		c.outrunLogs("a")

		ch.expectIncrement("a", "the disk has filled", 1)
	})
}
