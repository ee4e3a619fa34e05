package node

import (
	"net/http"
	"testing"
	"time"
)

// A 421 would send the client into the node's own empty cluster.
func TestNodeInDiscoveryNamesNoClusterToClients(t *testing.T) {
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
