//go:build soak

package simulation

import (
	"testing"
	"time"
)

// A console polls every two seconds. In a large cluster that must not fetch a report from every node each time.
func TestStatusCachesReportsLongerInLargeCluster(t *testing.T) {
	t.Parallel()
	runSim(t, func(c *cluster) {
		names := numbered("n", 18)
		c.startAll(names...)
		for _, name := range names[1:] {
			c.join(name, names[0])
		}
		time.Sleep(3 * time.Second)
		reportedAt := func() time.Time { return c.status(names[0]).Nodes[1].At }
		first := reportedAt()
		time.Sleep(2 * time.Second)
		if at := reportedAt(); !at.Equal(first) {
			t.Errorf("a node was asked again after %v", at.Sub(first))
		}
		time.Sleep(2 * time.Second)
		if at := reportedAt(); at.Equal(first) {
			t.Errorf("a report is still used after %v", time.Since(first))
		}
	})
}
