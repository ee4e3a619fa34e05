package simulation

import (
	"context"
	"net/http"
	"testing"
	"time"
)

// A 421 response would make the client switch to the node's own empty cluster.
func TestNodeInDiscoveryHidesItsClusterIDFromClients(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.open("a", asOneOf("a", "b"))
		time.Sleep(time.Second)
		for _, expected := range []string{"00000000000000c1", "*"} {
			for _, path := range []string{"/db/k", "/readyz"} {
				resp, _ := c.client("a").Do("GET", path, nil, "DHT-Cluster", expected)
				named := resp.Header.Get("DHT-Cluster")
				if resp.Status != http.StatusServiceUnavailable || named != "" && named != expected {
					t.Errorf("GET %s for cluster %s: status %d, and it names the cluster %q", path, expected, resp.Status, named)
				}
			}
		}
	})
}

func TestAwaitRingWaitsForFirstMap(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		disk := func(cfg *Config) { cfg.DataDir = dir }
		c.start("a", disk)
		c.start("b", inMemoryByChoice)
		c.start("c", inMemoryByChoice)
		c.join("b", "a")
		c.join("c", "a")
		c.stop("a")
		n := c.open("a", disk)
		if n.Ring() != nil {
			t.Fatal("a has a map before it has heard a leader: this test tests nothing")
		}
		if m, err := n.AwaitRing(context.Background()); err != nil || len(m.Peers) != 3 {
			t.Errorf("the first ring: got %+v, %v, want one with 3 peers", m, err)
		}
		c.expectPeers("a", "b", "c")
	})
}
