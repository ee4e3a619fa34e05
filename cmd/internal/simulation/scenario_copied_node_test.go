package simulation

import (
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
)

// startProduction starts a cluster of a, b and c. It returns for each the option that starts a copy of its disk.
func startProduction(c *cluster, dir string) (m *machines, copies map[string]func(*Config)) {
	m = startMachines(c, dir, "a", "b", "c")
	m.formCluster(m.names...)
	c.put("a", "k", "v")
	copies = make(map[string]func(*Config))
	for _, name := range m.names {
		copies[name] = m.copyDisk(name)
		c.awaitReady(c.node(name))
	}
	c.awaitOneMap(m.names)
	return m, copies
}

// expectUndisturbed checks for a while that the nodes are ready, and that their map stays as it is.
func (c *cluster) expectUndisturbed(names ...string) {
	c.t.Helper()
	version := c.node(names[0]).Ring().Version
	for range 80 {
		time.Sleep(100 * time.Millisecond)
		for _, name := range names {
			n := c.node(name)
			if err := n.Ready(); err != nil || n.Ring().Version != version {
				c.t.Fatalf("%s: %v, with ring version %d after %d", name, err, n.Ring().Version, version)
			}
		}
	}
}

func TestClonedNodesDoNotDisplaceLiveNodes(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, copies := startProduction(c, dir)
		for name, onCopy := range copies {
			c.open("drill-"+name, onCopy, joining(m.names...))
		}
		c.expectUndisturbed(m.names...)

		start := m.kill([]string{"b"})
		time.Sleep(10 * time.Second)
		start("b")
		c.awaitReady(c.node("b"))
		c.awaitOneMap(m.names)
		c.expectAddresses("a", map[string]string{"a": "a:1", "b": "b:1", "c": "c:1"})
		c.expect("k", "v", m.names...)

		drill := c.node("drill-b")
		c.expectErrorWithin(0, "ready", drill.Ready, "run on copies", "--cluster-label")
		reasons := strings.Join(c.status("drill-b").Reasons, "\n")
		for _, word := range []string{"missing", "recover", "is down", "does not answer", "does not respond"} {
			if strings.Contains(reasons, word) {
				t.Errorf("the others run, and the status says:\n%s", reasons)
			}
		}
		_, err := drill.Recovery()
		errIs(t, err, node.ErrNothingLost)
	})
}

func TestCloneAdvertisingOriginalAddressIsRejected(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, copies := startProduction(c, dir)
		drill := c.open("drill", copies["b"], func(cfg *Config) { cfg.Advertise = "b:1" })
		c.expectUndisturbed(m.names...)
		c.expectErrorWithin(0, "ready", drill.Ready, "run on copies")
	})
}

// A clone that starts while the original is down, with a member in its --join, is indistinguishable from a moved volume.
func TestNodeReplacedByCloneReturnsOnlyAfterCloneStops(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, copies := startProduction(c, dir)
		start := m.powerOff([]string{"b"})
		c.start("moved", copies["b"], joining("a"))
		c.put("moved", "k", "new")
		c.awaitOneMap([]string{"a", "moved", "c"})

		start("b")
		c.expectUndisturbed("a", "moved", "c")
		c.stop("moved")
		c.awaitReady(c.node("b"))
		c.expect("k", "new", m.names...)
	})
}

func TestClonesWithAnotherLabelFormTheirOwnCluster(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m, copies := startProduction(c, dir)
		for _, name := range m.names {
			m.shutDown(name)
			m.open(name, withLabel("production"))
			c.awaitReady(c.node(name))
		}
		c.awaitOneMap(m.names)
		for name, onCopy := range copies {
			c.open("drill-"+name, onCopy, withLabel("drill"), withJoin("drill-a:1", "drill-b:1", "drill-c:1"))
		}
		c.expectUndisturbed(m.names...)
		c.awaitReady(c.node("drill-a"))
		c.put("drill-a", "k", "drill")
		c.expect("k", "v", m.names...)
	})
}

func TestCloneJoiningItsStandaloneOriginalDoesNotBootstrap(t *testing.T) {
	t.Parallel()
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a")
		onCopy := m.copyDisk("a")
		clone := c.open("clone", onCopy, withJoin("clone:1", "a:1")) // in the same millisecond as a
		time.Sleep(2 * node.BootstrapDelay)
		m.shutDown("a")
		time.Sleep(2 * node.BootstrapDelay)
		c.expectErrorWithin(0, "serving", clone.Serving, "runs on a copy", "a:1")
	})
}
