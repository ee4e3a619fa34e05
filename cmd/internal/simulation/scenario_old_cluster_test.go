package simulation

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

// These tests upgrade a cluster that is too old for a rolling upgrade. The current code plays three consecutive releases.
// tests/e2e/compat has the same upgrade with released binaries and their data.
const (
	oldRelease = partition.NewestLevel + iota
	previousRelease
	newRelease
)

func running(release partition.Level) func(*Config) {
	return func(cfg *Config) { cfg.Level = release }
}

// oldCluster is a cluster that was created by oldRelease.
type oldCluster struct {
	*machines
	data map[string]string
}

func runOldCluster(t *testing.T, names []string, test func(c *cluster, m oldCluster)) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := oldCluster{newMachines(c, dir, names...), make(map[string]string)}
		m.openAll(running(oldRelease))
		if len(names) > 1 {
			m.formCluster(names...)
		}
		m.fill(names[0], m.data, numbered("old", 20)...)
		test(c, m)
	})
}

// startAs starts stopped nodes with a release, and waits until they are ready.
func (m oldCluster) startAs(release partition.Level, names ...string) {
	m.c.t.Helper()
	for _, name := range names {
		m.open(name, running(release))
	}
	for _, name := range names {
		m.c.awaitReady(m.c.node(name))
	}
}

func (m oldCluster) shutDownAll(names ...string) {
	for _, name := range names {
		m.shutDown(name)
	}
}

// rollTo restarts one node at a time with a release.
func (m oldCluster) rollTo(release partition.Level, names ...string) {
	m.c.t.Helper()
	for _, name := range names {
		m.shutDown(name)
		m.startAs(release, name)
	}
}

// expectServing checks that these nodes run at a level, accept a write, and have all data.
func (m oldCluster) expectServing(level partition.Level, names ...string) {
	m.c.t.Helper()
	m.fill(names[0], m.data, fmt.Sprint("later", len(m.data)))
	for key, value := range m.data {
		m.c.expect(key, value, names...)
	}
	for _, name := range names {
		if got := m.c.node(name).Ring().Level; got != level {
			m.c.t.Fatalf("%s runs at level %d, want %d", name, got, level)
		}
	}
}

// expectUnready checks that a node is not ready even after a while, and that it gives a reason with these words.
func (m oldCluster) expectUnready(name string, words ...string) {
	m.c.t.Helper()
	time.Sleep(20 * time.Second)
	m.c.expectErrorWithin(0, "the readiness of "+name, m.c.node(name).Ready, words...)
}

// files returns the contents of a stopped node's Raft directories, and the listing of its store.
func (m oldCluster) files(name string) map[string]string {
	files := map[string]string{"store": m.disk(name).files.String()}
	harness.Must(m.c.t, filepath.WalkDir(filepath.Join(m.dir, name), func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := os.ReadFile(path)
		files[path] = string(content)
		return err
	}))
	return files
}

// interrupt starts a change of membership over a slow network, and calls kill as soon as the map of a shows that it has begun.
func (m oldCluster) interrupt(change func(context.Context), hasBegun func(*partition.Map) bool, kill func()) {
	ctx, cancel := timeout(time.Minute)
	defer cancel()
	m.c.net.slow(50 * time.Millisecond)
	defer m.c.net.slow(time.Millisecond)

	go change(ctx)
	for !hasBegun(m.c.node("a").Ring()) {
		harness.Must(m.c.t, ctx.Err())
		time.Sleep(time.Millisecond)
	}
	kill()
}

// interruptJoin lets a new node d, which has keys of its own, begin to join. It kills nodes once the cluster has admitted d.
func (m oldCluster) interruptJoin(killed ...string) {
	m.setDisk("d", vfs.NewCrashableMem())
	m.startAs(oldRelease, "d")
	m.fill("d", m.data, numbered("brought", 20)...)

	joiner := m.c.node("d")
	m.interrupt(
		func(ctx context.Context) { joiner.Join(ctx, []admin.Contact{{Address: "a:1"}}) }, // the kill makes it fail
		func(ring *partition.Map) bool { return len(ring.Peers) == 4 },
		func() { m.crash(killed, m.hangUp) })
}

func (m oldCluster) awaitPeers(names ...string) {
	m.c.t.Helper()
	m.c.eventually(5*time.Minute, "the membership has changed", func() error {
		for _, name := range names {
			ring := m.c.node(name).Ring()
			isImporting := func(p partition.Peer) bool { return p.Importing }
			if ring == nil || len(ring.Peers) != len(names) || slices.ContainsFunc(ring.Peers, isImporting) {
				return fmt.Errorf("%s has the map %+v", name, ring)
			}
		}
		return nil
	})
}

func TestOldClusterUpgradesThoughOneNodeReturnsLate(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.shutDownAll(abc...)

		m.startAs(newRelease, "a", "b")
		m.expectServing(newRelease, "a", "b")

		m.startAs(newRelease, "c")
		m.expectServing(newRelease, abc...)
	})
}

func TestNodeThatMissedUpgradeIsRefusedUntilItRunsNewRelease(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.shutDownAll(abc...)
		m.startAs(newRelease, "a", "b")

		for _, release := range []partition.Level{oldRelease, previousRelease} {
			m.open("c", running(release))
			m.expectUnready("c", "release")
			m.expectServing(newRelease, "a", "b")
			c.stop("c")
		}

		m.startAs(newRelease, "c")
		m.expectServing(newRelease, abc...)
	})
}

func TestOldClusterUpgradesAndGrowsThoughOneNodeNeverReturns(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.shutDownAll("c", "b", "a")
		m.startAs(newRelease, "a", "b")

		c.start("d", inMemoryByChoice, running(newRelease))
		c.join("d", "a")
		_, err := c.forget("a", "c", false)
		harness.Must(t, err)

		m.awaitPeers("a", "b", "d")
		m.expectServing(newRelease, "a", "b", "d")
	})
}

func TestLoneOldNodeUpgrades(t *testing.T) {
	runOldCluster(t, []string{"a"}, func(_ *cluster, m oldCluster) {
		m.rollTo(newRelease, "a")

		m.expectServing(newRelease, "a")
	})
}

func TestRollingUpgradeOfOldClusterIsRefusedBeforeAnyFileChanges(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.shutDown("a")
		before := m.files("a")

		err := m.tryOpen("a", running(newRelease))

		errIs(t, err, node.ErrOldCluster)
		expectWords(t, err, "b (b:1)", "c (c:1)", "0.31.0 first", "stop them all")
		if !maps.Equal(m.files("a"), before) {
			t.Error("the refused start has changed a file")
		}
		m.startAs(oldRelease, "a")
		m.expectServing(oldRelease, abc...)
	})
}

// The check at startup misses the frozen nodes, so only the handshake keeps the releases apart.
func TestNewNodeIsCutOffFromOldNodesThatWereFrozenAtItsStart(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.rollTo(previousRelease, "b")
		m.shutDown("a")
		thaw := c.cutOff("a", "b", "c")
		m.open("a", running(newRelease))
		thaw()

		m.expectUnready("a", "too old")
		m.expectServing(oldRelease, "b", "c")

		m.rollTo(oldRelease, "a")
		m.expectServing(oldRelease, abc...)
	})
}

func TestOldNodeThatWasFrozenDuringUpgradeServesNoStaleValue(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		thaw := c.cutOff("c", "a", "b")
		m.shutDownAll("a", "b")
		m.startAs(newRelease, "a", "b")
		keys := slices.Sorted(maps.Keys(m.data))
		m.fill("b", m.data, keys...)
		thaw()

		m.expectUnready("c")
		for _, key := range keys {
			ctx, cancel := timeout(time.Second)
			if value, err := read(ctx, c.node("c"), key); err == nil {
				t.Errorf("the old node has served %q for %s", value, key)
			}
			cancel()
		}

		c.stop("c")
		m.startAs(newRelease, "c")
		m.expectServing(newRelease, abc...)
	})
}

func TestOldClusterCanGoBackIfNewReleaseHadNoQuorum(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.crash(abc, m.hangUp)
		m.open("a", running(newRelease))
		m.expectUnready("a", "quorum")
		c.stop("a")

		m.startAs(oldRelease, abc...)

		m.expectServing(oldRelease, abc...)
	})
}

// If the empty node became ready, a rolling upgrade would continue and lose all keys.
func TestOldClusterInMemoryUpgradesOnlyThroughPreviousRelease(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		for _, name := range abc {
			c.start(name, running(oldRelease))
		}
		c.joinFirst(abc)
		c.awaitVoters(abc)
		c.put("a", "k", "v")

		for _, options := range [][]func(*Config){{running(newRelease)}, {running(newRelease), withJoin("b:1")}} {
			c.stop("a")
			c.open("a", options...)
			time.Sleep(20 * time.Second)
			c.expectErrorWithin(0, "the readiness of a", c.node("a").Ready, "0.31.0 first")
		}

		for _, release := range []partition.Level{previousRelease, newRelease} {
			for _, name := range abc {
				c.stop(name)
				c.start(name, running(release))
				c.awaitVoters(abc)
				c.expect("k", "v", abc...)
			}
		}
	})
}

func TestNewNodeDoesNotJoinOldCluster(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.rollTo(previousRelease, "a")
		c.start("d", running(newRelease))

		for _, contact := range []string{"a", "b"} {
			_, err := c.tryJoin("d", contact)

			errIs(t, err, node.ErrOldCluster)
			expectWords(t, err, "an old release on b")
		}
		c.expectPeers(abc...)
	})
}

func TestUnfinishedJoinCompletesAfterUpgradeOfOldCluster(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		all := []string{"a", "b", "c", "d"}
		m.interruptJoin(all...)

		m.startAs(newRelease, all...)

		m.awaitPeers(all...)
		m.expectServing(newRelease, all...)
	})
}

// The joiner has no map of the cluster yet, so neither its check at startup nor its first handshakes see the old level.
func TestUpgradedJoinerDoesNotRaiseLevelOfRunningOldCluster(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.rollTo(previousRelease, "a", "b")
		c.eventually(time.Minute, "a node of the previous release leads", func() error {
			if c.isLeader("a") || c.isLeader("b") {
				return nil
			}
			m.rollTo(oldRelease, "c")
			return errors.New("c has led")
		})
		m.interruptJoin("d")

		m.open("d", running(newRelease))
		m.expectUnready("d")

		if got := c.node("a").Ring().Level; got != oldRelease {
			t.Fatalf("the cluster runs at level %d, want %d", got, oldRelease)
		}
		c.stop("d")
		m.shutDownAll(abc...)
		all := []string{"a", "b", "c", "d"}
		m.startAs(newRelease, all...)
		m.awaitPeers(all...)
		m.expectServing(newRelease, all...)
	})
}

func TestUnfinishedLeaveCompletesAfterUpgradeOfOldCluster(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	runOldCluster(t, all, func(c *cluster, m oldCluster) {
		leaver := c.node("d")
		isLeaving := func(p partition.Peer) bool { return p.State == partition.Leaving }
		m.interrupt(
			func(ctx context.Context) { leaver.Leave(ctx, false) }, // the kill makes it fail
			func(ring *partition.Map) bool { return slices.ContainsFunc(ring.Peers, isLeaving) },
			func() { m.crash(all, m.hangUp) })

		m.open("d", running(newRelease))
		m.startAs(newRelease, abc...)

		m.awaitPeers(abc...)
		m.expectServing(newRelease, abc...)
	})
}

// The first maps that a restarted node replays are those of the old release.
func TestRollingUpgradeCanRollBackThoughRaftLogBeginsAtOldLevel(t *testing.T) {
	runOldCluster(t, abc, func(c *cluster, m oldCluster) {
		m.rollTo(previousRelease, abc...)
		c.awaitOneMap(abc)

		m.rollTo(newRelease, "a", "b")
		c.start("d", inMemoryByChoice, running(newRelease))
		c.join("d", "c")
		m.expectServing(previousRelease, "a", "b", "c", "d")

		m.rollTo(previousRelease, "a", "b")
		m.expectServing(previousRelease, "a", "b", "c", "d")
	})
}
