package simulation

import (
	"fmt"
	"log/slog"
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

func TestStatusAndLogNameLimitThatKeepsRefusing(t *testing.T) {
	runSim(t, func(c *cluster) {
		var log logBuffer
		c.start("a")
		c.start("b", func(cfg *Config) {
			cfg.Limits.Waiting = 1
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
		})
		c.join("b", "a")
		defer c.connect("b").send("GET /db/k", "Prefer: wait=600").Close()
		time.Sleep(time.Second)

		const warning = "b keeps refusing requests, because it has reached its limit on long_polls, which is 1; use nodes with more memory"
		for _, phase := range []struct {
			requests  int
			pause     time.Duration
			wantsNote bool
		}{{20, 100 * time.Millisecond, false}, {1, 40 * time.Second, false}, {1, 6 * time.Second, false}, {7, 3 * time.Second, true}, {1, 40 * time.Second, false}} {
			for range phase.requests {
				expectWords(t, describe(c.client("b").Do("GET", "/db/k", nil, "Prefer", "wait=60")), "503 ", "more memory")
				time.Sleep(phase.pause)
			}
			if s := c.status("a"); strings.Contains(fmt.Sprint(s.Notes), warning) != phase.wantsNote || s.Health != status.Healthy {
				t.Errorf("after %+v: got the health %s and the notes %q", phase, s.Health, s.Notes)
			}
		}
		log.expect(t, "WARN", "keeps refusing requests", "limit=long_polls size=1")
	})
}
