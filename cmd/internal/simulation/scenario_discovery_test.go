package simulation

import (
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

// manyPolls is long enough for discovery to do what it must not.
var manyPolls = soak.Size(4*node.BootstrapDelay, time.Minute)

// The first node of a cluster has no peer that could check its --advertise.
func TestDiscoveryRejectsWrongAdvertisedAddress(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.Advertise = "localhost:1" })
		b := c.open("b", withJoin("a:1"))
		time.Sleep(manyPolls)
		c.expectErrorWithin(0, "ready", b.Ready, "a at a:1", "localhost:1", "--advertise")
		c.start("c")
		c.expectErrorWithin(5*time.Second, "join", func() error {
			_, err := c.tryJoin("c", "a")
			return err
		}, "a at a:1", "localhost:1", "--advertise")
		c.expectPeers("a")
		c.stop("a")
		c.start("a")
		c.awaitOneCluster("a", "b")
	})
}

// Without data directories each node restarts empty. That includes the seed, which could bootstrap a second cluster.
func TestRollingRestartInMemoryKeepsAllKeys(t *testing.T) {
	t.Parallel()
	names := []string{"a", "b", "c"}
	const replaceAfter = 20 * time.Second
	replacesSoon := func(cfg *Config) { cfg.ReplaceAfter = replaceAfter }

	for _, tt := range []struct {
		name string
		end  func(c *cluster, name string)
	}{
		{"stopped", func(c *cluster, name string) { c.stop(name) }},
		{"killed", func(c *cluster, name string) {
			c.net.kill(name + ":1")
			c.crash(name)
		}},
		{"away until others have its replicas", func(c *cluster, name string) {
			c.net.kill(name + ":1")
			c.crash(name)
			time.Sleep(2 * replaceAfter)
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			runSim(t, func(c *cluster) {
				for _, name := range names {
					c.start(name, withJoin("a:1"), replacesSoon)
				}
				keys := numbered("k", 100)
				for _, k := range keys {
					c.put("b", k, k)
				}

				for _, name := range names {
					tt.end(c, name)
					c.start(name, withJoin("a:1"), replacesSoon)
				}

				c.awaitOneCluster(names...)
				for _, k := range keys {
					c.expect(k, k, names...)
				}
			})
		})
	}
}

func TestNodeWaitingForSeedReportsSeedAddress(t *testing.T) {
	runSim(t, func(c *cluster) {
		b := c.open("b", withJoin("a:1"))
		time.Sleep(10 * manyPolls)
		for what, err := range map[string]error{"ready": b.Ready(), "serving": b.Serving()} {
			if err == nil || !strings.Contains(err.Error(), "a:1") {
				t.Errorf("%s: got %v, want the address that it waits for", what, err)
			}
		}
		_, err := read(t.Context(), b, "k")
		errIs(t, err, partition.ErrUnavailable)
		c.start("c")
		if _, err := c.tryJoin("c", "b"); err == nil || !strings.Contains(err.Error(), "b has no cluster yet") {
			t.Errorf("a join of the node that waits: got %v, want it to say that", err)
		}
		c.leave("c")
		c.start("a")
		c.awaitOneCluster("a", "b")
	})
}

func TestReplacementNodeJoinsThroughDiscoveryUnderDeadNodesName(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b", "c")
		c.put("a", "k", "v")
		c.net.kill("c:1")
		c.crash("c")
		c.start("elsewhere", withJoin("a:1"), func(cfg *Config) { cfg.Name = "c" })
		c.expect("k", "v", "elsewhere")
		if got := c.node("a").Peers(); !slices.Equal(got, []string{"a", "b", "c"}) {
			t.Errorf("peers: got %v, want a, b and the new c", got)
		}
	})
}

func TestDiscoveryStopsOnOperatorCommand(t *testing.T) {
	runSim(t, func(c *cluster) {
		b := c.open("b", withJoin("a:1"))
		time.Sleep(manyPolls)
		c.standAlone("b")
		if err := b.Ready(); err != nil {
			t.Errorf("after a leave: %v", err)
		}
		c.start("a")
		time.Sleep(manyPolls)
		c.expectPeers("b")
		c.join("b", "a")
		c.leave("b")
		time.Sleep(manyPolls)
		c.expectPeers("b")
	})
}

func TestRestartedNodeWithStoredMembershipSkipsDiscovery(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		onDisk := func(cfg *Config) { cfg.DataDir = dir }
		c.start("a", inMemoryByChoice)
		c.start("b", inMemoryByChoice, joining("a"))
		c.start("c", onDisk, withJoin("a:1"))
		c.stop("c")
		c.start("c", onDisk, withJoin("nobody:1"))
		c.expectPeers("a", "b", "c")
	})
}

// A former cluster may still have the node in its map, because it never left.
func TestNodeJoinsConfiguredAddressesRatherThanItsFormerCluster(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startAll("a", "b", "c", "x")
		c.join("b", "a")
		c.join("c", "a")
		c.net.kill("c:1")
		c.crash("c")
		c.start("c", withJoin("x:1"))
		c.expectPeers("x", "c")

		// Nor does a cluster follow a node that an operator moves.
		c.open("m", withJoin("m:1", "n:1"))
		c.start("n", withJoin("m:1", "n:1"))
		time.Sleep(manyPolls)
		c.join("n", "a")
		time.Sleep(manyPolls)
		c.expectPeers("m")
	})
}

// A waiting node logs why. If it waits for an operator to correct its settings, that is a warning.
func TestDiscoveryWarnsIfOperatorIsNeeded(t *testing.T) {
	for what, wrong := range map[string]func(*Config){
		"another secret": func(cfg *Config) { cfg.Secret = otherSecret },
		"a name in use":  func(cfg *Config) { cfg.Name = "a" },
	} {
		runSim(t, func(c *cluster) {
			secret := func(cfg *Config) { cfg.Secret = sharedSecret }
			c.start("a", secret)
			var log strings.Builder
			c.log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
			c.open("b", secret, withJoin("a:1"), wrong)
			time.Sleep(10 * time.Second)
			synctest.Wait()
			if !strings.Contains(log.String(), "not ready yet") {
				t.Errorf("%s: nothing warns of it: %s", what, log.String())
			}
		})
	}
}
