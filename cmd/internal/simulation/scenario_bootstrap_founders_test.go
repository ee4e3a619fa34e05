package simulation

import (
	"context"
	"fmt"
	"net"
	"syscall"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/cmd/internal/status"
	"pipelinedht/tests/harness"
)

// withoutRouteTo closes another node's port to this one.
func withoutRouteTo(closed string) func(*Config) {
	return func(cfg *Config) {
		dial := cfg.Dial
		cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			if address == closed {
				return nil, syscall.ECONNREFUSED
			}
			return dial(ctx, address)
		}
	}
}

func (c *cluster) awaitNoReasons(name string) {
	c.t.Helper()
	c.eventually(time.Minute, "healthy", func() error {
		if s := c.status(name); s.Health != status.Healthy {
			return fmt.Errorf("%v: %v", s.Health, s.Reasons)
		}
		return nil
	})
}

func TestFoundersThatNeverJoinedAreReported(t *testing.T) {
	for _, expect := range []string{"p1,p2,p3", "3"} {
		t.Run(expect, func(t *testing.T) {
			founders, err := node.ParseFounders(expect)
			harness.Must(t, err)
			asFounder := func(cfg *Config) {
				withJoin("p1:1", "p2:1", "p3:1")(cfg)
				cfg.Founders = founders
			}
			dir := memoryDir(t)
			onDisk := func(cfg *Config) { cfg.DataDir = dir }

			runSim(t, func(c *cluster) {
				c.open("p2", asFounder, withoutRouteTo("p1:1"))
				c.open("p3", asFounder, withoutRouteTo("p1:1"))
				c.start("p1", asFounder, onDisk)
				c.put("p1", "k", "v")
				expectWords(t, c.status("p1").Reasons, "never joined: p2, p3;")

				c.stop("p1")
				c.start("p1", asFounder, onDisk)
				c.stop("p2")
				c.stop("p3")
				c.start("p2", asFounder)
				expectWords(t, c.status("p2").Reasons, "never joined: p3;", "dht forget p3")

				_, err := c.forget("p2", "p3", false)
				harness.Must(c.t, err)
				c.awaitNoReasons("p1")

				// Having joined once is enough, and a restart is no new bootstrap.
				c.leave("p2")
				c.stop("p2")
				c.stop("p1")
				c.start("p1", asFounder, onDisk)
				c.awaitNoReasons("p1")
			})
		})
	}
}
