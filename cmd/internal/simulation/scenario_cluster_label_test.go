package simulation

import (
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
)

func withLabel(label string) func(*Config) { return func(cfg *Config) { cfg.ClusterLabel = label } }

func TestClusterLabelKeepsDeploymentsApart(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a", withLabel("production"))
		drill := c.open("b", withJoin("a:1"), withLabel("drill"))
		time.Sleep(3 * node.BootstrapDelay)
		err := drill.Ready()
		if err == nil || !strings.Contains(err.Error(), "--cluster-label") {
			t.Errorf("the node with another label: %v, want it to wait and name the flag", err)
		}
		c.expectPeers("a")
	})
}

// A rolling upgrade, and its rollback, mix nodes with and without a label.
func TestNodesWithAndWithoutLabelFormOneCluster(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.open("a", withJoin("a:1"), withLabel("production"))
		c.open("b", withJoin("a:1"))
		c.open("c", withJoin("b:1"), withLabel("production"))
		c.awaitOneCluster("a", "b", "c")
	})
}

// A clone of a peer connects to an address that now belongs to an empty node of another deployment.
func TestNodeOfAnotherDeploymentDoesNotBlockBootstrap(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a", withLabel("drill"))
		c.start("b", withLabel("drill"))
		c.join("b", "a")
		c.kill("b")
		c.start("b", withJoin("b:1"), withLabel("production"))
		c.expectPeers("b")
	})
}
