package simulation

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition"
)

// restartLoneNode stops node a, and starts it with other options. It checks that a request right after the start succeeds.
func restartLoneNode(m *machines, options ...func(*Config)) (log string) {
	m.c.t.Helper()
	var lines logBuffer
	m.c.stop("a")
	m.open("a", append(options, func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&lines, nil)) })...)
	m.c.expect("k", "v", "a")
	return lines.read()
}

func TestSingleNodeKeepsServingWhileItGrowsToThree(t *testing.T) {
	t.Parallel()
	for name, flags := range map[string]func(*Config){"--join": joining(abc...), "--bootstrap-expect": asOneOf("b", "a", "c")} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := newMachines(c, dir, abc...)
				m.open("a")
				c.put("a", "k", "v")
				cluster := c.node("a").Membership().Record.Cluster

				c.stop("a")
				m.open("a", flags) // too early
				c.awaitNotReady("a", "restart it without --join and --bootstrap-expect")

				restartLoneNode(m)
				m.open("b", flags)
				c.awaitOneCluster("a", "b")
				m.open("c", flags)
				c.awaitOneCluster(abc...)
				c.stop("a")
				m.open("a", flags)
				c.awaitOneCluster(abc...)
				c.expect("k", "v", abc...)
				if got := c.members(cluster); len(got) != 3 {
					t.Errorf("the first node's cluster has the nodes %v, want all three", got)
				}
			})
		})
	}
}

// A drop that either node proposed during the outage would take effect afterwards, even if a third node had joined by then.
func TestTwoNodesStayInSyncAfterNetworkOutage(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		c.partitions = 4
		m := startMachines(c, dir, "a", "b")
		c.joinFirst(m.names)
		c.awaitOneCluster(m.names...)
		time.Sleep(3 * time.Second) // for the leader to promote the second voter

		heal := c.cutOff("a", "b")
		time.Sleep(8 * time.Second)
		heal()

		ctx, cancel := timeout(10 * time.Second)
		defer cancel()
		shrunk, err := c.node("a").Membership().Raft.WaitFor(ctx, func(m *partition.Map) bool {
			return slices.ContainsFunc(m.Rows, func(row partition.Row) bool { return len(row.InSync) < 2 })
		})
		if err == nil {
			c.t.Errorf("after the outage: got the partitions %+v, want both nodes in sync", shrunk.Rows)
		}
		c.putAll("a", c.keyOfEach(), "v")
	})
}

func TestImageFromBeforeGrowthDoesNotServeWhileItsPeersAreCutOff(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := newMachines(c, dir, abc...)
		m.open("a")
		c.put("a", "k", "old")
		c.stop("a")
		restore := m.takeImage("a")
		for _, name := range abc {
			m.open(name, joining(abc...))
		}
		c.awaitOneCluster(abc...)
		c.put("b", "k", "new")

		c.kill("a")
		restore()
		c.cutOff("a", "b", "c")
		m.open("a", joining(abc...))
		time.Sleep(manyPolls)
		c.expectNoKeys("a")
	})
}

func TestLoneNodeWithJoinFlagResumesItsClusterWithoutRefusingRequests(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := newMachines(c, dir, "a")
		m.openAll(joining("a"))
		c.put("a", "k", "v")
		if log := restartLoneNode(m, joining("a")); strings.Contains(log, "bootstrap") {
			t.Errorf("the log of a restart mentions a bootstrap:\n%s", log)
		}
	})
}

func TestNodeWithRefusedKeysDoesNotServeThemWhenClusterGoesDown(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b")
		c.put("a", "k", "production")
		time.Sleep(time.Second)
		c.put("b", "k", "trial")
		c.stop("b")
		m.open("b", joining("a", "b"))
		c.awaitNotReady("b", "both sides have written")

		c.stop("a")
		time.Sleep(manyPolls)
		c.expectNoKeys("b")

		c.stop("b")
		m.open("b", joining("a", "b"))
		time.Sleep(manyPolls)
		c.expectNoKeys("b")
	})
}

func TestOnlyOneOfTwoNodesWithKeysServesIfTheyRestartTogether(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b")
		for _, name := range m.names {
			c.put(name, "of "+name, "v")
			c.stop(name)
		}
		c.net.slow(100 * time.Millisecond) // so that their first polls overlap
		for _, name := range m.names {
			m.open(name, joining("a", "b"))
		}
		c.awaitOneCluster("a", "b")
		c.expectAll([]string{"of a", "of b"}, "v", "a", "b")
	})
}

func TestFoundersAdviseOnFirstAddressThatNeverResponds(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.open("b", joining(abc...))
		c.open("c", joining(abc...))
		for _, name := range []string{"b", "c"} {
			c.awaitNotReady(name, "a:1, which does not respond; start that node; only if it is gone for good, restart the other nodes without it")
			c.stop(name)
		}

		c.open("b", joining("b", "c"))
		c.open("c", joining("b", "c"))
		c.awaitOneCluster("b", "c")
	})
}
