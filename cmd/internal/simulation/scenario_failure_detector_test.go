package simulation

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
)

// expectNoFailover runs disturb in a settled cluster of three, and checks that the partition map stays as it is.
func expectNoFailover(t *testing.T, disturb func(c *cluster, names []string)) {
	runSim(t, func(c *cluster) {
		names := numbered("n", 3)
		c.startCluster(names...)
		c.awaitOneMap(names)
		c.awaitVoters(names)
		time.Sleep(longRunning)
		before := c.node(names[0]).Ring().Version
		disturb(c, names)
		time.Sleep(3 * time.Second) // for a proposal that is under way
		if after := c.node(names[0]).Ring().Version; after != before {
			c.t.Errorf("ring version: got %d, want %d as before", after, before)
		}
	})
}

// Nodes send four heartbeats per second, and suspect a peer after one second without a heartbeat. A node that is
// unresponsive for less than 750 ms therefore only delays requests.
func TestOutageBelowFailureTimeoutDoesNotChangePartitionMap(t *testing.T) {
	t.Parallel()
	expectNoFailover(t, func(c *cluster, names []string) {
		for _, name := range slices.Repeat(names, 4) {
			time.AfterFunc(700*time.Millisecond, c.net.stall(name+":1", ""))
			for _, o := range c.requestEachPartition(names...) {
				if o.err != nil {
					c.t.Errorf("while %s is silent: %v", name, o.err)
				}
			}
			time.Sleep(1070 * time.Millisecond) // each silence begins at another point between two heartbeats
		}
	})
}

// Values queue on the links for seconds. Heartbeats must not wait behind them.
func TestSaturatedLinksDoNotChangePartitionMap(t *testing.T) {
	t.Parallel()
	expectNoFailover(t, func(c *cluster, names []string) {
		c.net.slow(100 * time.Millisecond) // a connection's buffer is limited, so this limits its bandwidth too
		value := strings.Repeat("v", 512<<10)
		start := time.Now()
		var writers sync.WaitGroup
		for i, key := range numbered("k", 48) {
			writers.Go(func() {
				if o := execute(c.node(names[i%3]), request{kind: put, key: key, value: value}); o.err != nil {
					c.t.Errorf("put %s: %v", key, o.err)
				}
			})
		}
		writers.Wait()
		if took := time.Since(start); took < 2*time.Second {
			c.t.Errorf("the links were busy for only %v of simulated time, so this test shows nothing", took)
		}
	})
}
