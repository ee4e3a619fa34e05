package simulation

import (
	"testing"

	"pipelinedht/partition"
)

// Here the current code plays the older release, which tests with released binaries cannot cover.
func TestDowngradedNodeHoldsFeatureLevelBack(t *testing.T) {
	t.Parallel()
	const this, next = partition.NewestLevel, partition.NewestLevel + 1
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c"}
		m := startMachines(c, dir, names...)
		c.joinFirst(names)
		c.put("a", "k", "v")
		for i, step := range []struct {
			name           string
			release, inUse partition.Level
		}{
			{"a", next, this}, {"b", next, this}, {"b", this, this}, {"c", next, this}, {"b", next, next},
		} {
			m.shutDown(step.name)
			m.open(step.name, func(cfg *Config) { cfg.Level = step.release })
			c.awaitReady(c.node(step.name))
			c.awaitOneMap(names)
			c.expect("k", "v", names...)
			if got := c.node(step.name).Ring().Level; got != step.inUse {
				c.t.Fatalf("after step %d level %d is in use, want %d", i, got, step.inUse)
			}
		}
	})
}
