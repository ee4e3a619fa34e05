package simulation

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/status"
)

func TestStatusWarnsAndStaysHealthyWhileAnotherNodeEvictsConnections(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startMembers(abc, func(cfg *Config) { cfg.Limits.Connections = 8 })
		c.awaitNoReasons("a")
		for range 30 {
			conn := c.connect("b")
			defer conn.Close()
			conn.send("GET /db/k").receive()
			time.Sleep(time.Second)
		}

		const warning = "b keeps closing connections that clients still use, because it has reached its limit of 8"
		if s := c.awaitStatus(warning); s.Health != status.Healthy {
			t.Errorf("got the health %s, want healthy", s.Health)
		}
		if evicted, err := c.client("b").Metric(`dht_limit_rejected_total{limit="connections"}`); evicted < 22 {
			t.Errorf("got %v evictions in the metrics (%v), want at least 22", evicted, err)
		}

		time.Sleep(40 * time.Second)
		if notes := fmt.Sprint(c.status("a").Notes); strings.Contains(notes, warning) {
			t.Errorf("the status still warns after the evictions have ended: %s", notes)
		}
	})
}
