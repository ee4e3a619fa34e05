package simulation

import (
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/tests/harness"
	"pipelinedht/tests/soak"
)

// startMembers starts a cluster that survives the loss of any node, with the keys of putKeys.
func (c *cluster) startMembers(names []string, options ...func(*Config)) {
	c.t.Helper()
	for _, name := range names {
		c.open(name, options...)
	}
	c.joinFirst(names)
	c.putKeys(names[0])
	c.awaitVoters(names)
}

// putKeys writes k for direct requests, and h for those by HTTP.
func (c *cluster) putKeys(name string) {
	c.t.Helper()
	c.put(name, "k", "v")
	harness.Must(c.t, c.client(name).Put("h", "by HTTP"))
}

// expectRejoin sends all kinds of requests to a node that has just started. Each response must come from its cluster.
func (c *cluster) expectRejoin(name string, all ...string) {
	c.t.Helper()
	other := slices.DeleteFunc(slices.Clone(all), func(n string) bool { return n == name })[0]
	id := c.node(other).Membership().Record.Cluster.String()
	var wg sync.WaitGroup
	for path, want := range map[string]string{
		"/db/h": "by HTTP", "/db?prefix=k": "k", "/dht/peers": other + "\r\n", "/dht/ring": id, "/dht/status": id,
	} {
		wg.Go(func() {
			if a, err := c.client(name).Do("GET", path, nil, "DHT-Cluster", "*"); err != nil || !strings.Contains(a.Body, want) {
				c.t.Errorf("GET %s: got %.100q, %v; want %q in it", path, a.Body, err, want)
			}
		})
	}
	wg.Go(func() {
		if a, _ := c.client(name).Do("GET", "/readyz", nil); a.Header.Get("DHT-Cluster") != id {
			c.t.Errorf("/readyz: got %d for cluster %q, want cluster %s", a.Status, a.Header.Get("DHT-Cluster"), id)
		}
	})
	wg.Wait()
	c.awaitOneCluster(all...)
}

// expectRefusal checks that a node refuses keys and is not ready from now on, and soon gives that reason.
func (c *cluster) expectRefusal(name, reason string) {
	c.t.Helper()
	for _, path := range []string{"/db/h", "/db", "/readyz", "/"} {
		c.eventually(30*time.Second, "refused with "+reason, func() error {
			a, err := c.client(name).Do("GET", path, nil)
			if a.Status != 503 {
				c.t.Fatalf("GET %s at %s: got %d %q, want 503", path, name, a.Status, a.Body)
			}
			if strings.Contains(a.Body, reason) {
				return nil
			}
			return err
		})
	}
}

// expectAlone checks that a node still serves a cluster of its own after a while.
func (c *cluster) expectAlone(name string) {
	c.t.Helper()
	time.Sleep(15 * time.Second)
	c.expectPeers(name)
	c.expect("k", "-", name)
}

var abc = []string{"a", "b", "c"}

func TestRejoinAfterEmptyRestart(t *testing.T) {
	t.Parallel()
	names := []string{"a", "b", "c", "d"} // three vote
	votes := func(c *cluster, name string) bool {
		mbr := c.node(name).Membership()
		return slices.Contains(mbr.Raft.Status().Voters, mbr.Record.Node)
	}
	roles := map[string]func(*cluster, string) bool{
		"leader":    (*cluster).isLeader,
		"voter":     func(c *cluster, name string) bool { return votes(c, name) && !c.isLeader(name) },
		"non-voter": func(c *cluster, name string) bool { return !votes(c, name) },
	}
	downtimes := []time.Duration{0, 4 * time.Second, time.Minute} // the last is long enough to be replaced
	for i, role := range []string{"leader", "voter", "non-voter"} {
		has := roles[role]
		for _, down := range soak.Size(downtimes[i:i+1], downtimes) {
			t.Run(fmt.Sprint(role, " after ", down), func(t *testing.T) {
				runSim(t, func(c *cluster) {
					c.startMembers(names, func(cfg *Config) { cfg.ReplaceAfter = 20 * time.Second })
					victim := names[slices.IndexFunc(names, func(name string) bool { return has(c, name) })]
					c.kill(victim)
					time.Sleep(down)
					c.open(victim)
					c.expectRejoin(victim, names...)
				})
			})
		}
	}
}

func TestRejoinThroughAnyPeer(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c", "d"}
		c.startMembers(names, func(cfg *Config) { cfg.ReplaceAfter = 10 * time.Second })
		c.kill("d")
		time.Sleep(30 * time.Second) // no primary has a replica there any more
		heal := c.cutOff("d", names[slices.IndexFunc(names, c.isLeader)])
		for range 3 { // a rare heartbeat could come in time once
			c.open("d")
			time.Sleep(node.HoldDuration - time.Millisecond)
			if c.node("d").RecentCallers() < 2 {
				t.Error("not every peer that reaches the node has called it")
			}
			c.kill("d")
		}
		c.open("d")
		time.AfterFunc(2*node.HoldDuration, heal) // the leader must reach it to add it
		c.expectRejoin("d", names...)
	})
}

func TestRejoinNeedsOnlyNameAndAddress(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.zones = [][]string{{"a"}, {"b"}, {"c"}}
		c.startMembers(abc, func(cfg *Config) { cfg.Cluster, cfg.Replicas = "prod", 2 })
		c.kill("c")
		c.open("c", func(cfg *Config) { cfg.Zone, cfg.Partitions = "", 0 })
		c.expectRejoin("c", abc...)
		if p, _ := c.node("a").Ring().PeerNamed("c"); p.Zone != "zone2" {
			t.Errorf("its zone is %q, want the one that it had", p.Zone)
		}
	})
}

func TestRejoinWithWipedDirSurvivesKill(t *testing.T) {
	dir := memoryDir(t)
	disk := func(cfg *Config) { cfg.DataDir = dir }
	runSim(t, func(c *cluster) {
		c.open("c", disk)
		c.startMembers([]string{"a", "b", "d"}, inMemoryByChoice)
		c.join("c", "a")
		c.kill("c")
		if err := os.RemoveAll(dir); err != nil {
			t.Fatal(err)
		}
		c.open("c", disk)
		time.Sleep(node.HoldDuration / 2)
		c.kill("c")
		c.open("c", disk)
		c.expectRejoin("c", "a", "b", "c", "d")
	})
}

func TestDelayedRejoinMergesWritesIfOperatorAcceptsLoss(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startMembers(abc)
		c.kill("c")
		heal := c.cutOff("c", "a", "b")
		var log logBuffer
		c.start("c", func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		c.start("d", withJoin("c:1"))
		for _, write := range [][2]string{{"c", "only here"}, {"c", "later there"}, {"a", "later there"}, {"a", "later here"}, {"c", "later here"}} {
			time.Sleep(time.Second)
			c.put(write[0], write[1], "from "+write[0])
		}
		heal()
		time.Sleep(3 * time.Second)
		if c.node("c").Ready() == nil && !slices.Contains(c.node("c").Peers(), "a") {
			t.Error("c is still ready in a second cluster")
		}
		time.Sleep(10 * time.Second)
		c.joinLosingData("d", "a")
		c.joinLosingData("c", "a")
		all := []string{"a", "b", "c", "d"}
		c.awaitOneCluster(all...)
		for key, want := range map[string]string{"k": "v", "only here": "from c", "later there": "from a", "later here": "from c"} {
			c.expect(key, want, all...)
		}
		log.expect(t, "WARN", "second cluster")
	})
}

func TestDelayedRejoinMergesDisjointWritesOfScratchNode(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startMembers(abc)
		c.kill("c")
		heal := c.cutOff("c", "a", "b")
		c.start("c")
		c.put("c", "only here", "v")
		heal()
		time.Sleep(10 * time.Second)
		c.awaitOneCluster(abc...)
		c.expectAll([]string{"k", "only here"}, "v", abc...)
	})
}

func TestDelayedRejoinLogsConflicts(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startMembers(abc)
		c.kill("c")
		heal := c.cutOff("c", "a", "b")
		var log logBuffer
		c.start("c", func(cfg *Config) { cfg.Logger = slog.New(slog.NewTextHandler(&log, nil)) })
		c.putAll("c", []string{"k", "x", "y"}, "from c")
		time.Sleep(time.Second)
		c.putAll("a", []string{"x", "y"}, "from a")
		heal()
		time.Sleep(10 * time.Second)
		log.expect(t, "WARN", "both sides have written the key")
		c.expectNoKeys("c")
		c.expect("k", "v", "a", "b")
	})
}

func TestJoinEndsStartupDelayEarly(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startMembers(abc)
		for _, after := range []time.Duration{0, node.HoldDuration, node.HoldDuration + 10*time.Millisecond} { // the last two race with the rejoin
			c.awaitVoters(abc)
			c.kill("c")
			c.open("c")
			var joining sync.WaitGroup
			joining.Go(func() {
				time.Sleep(after)
				if _, err := c.tryJoin("c", "a"); err != nil {
					t.Errorf("a join after %v: %v", after, err)
				}
			})
			c.expectRejoin("c", abc...)
			joining.Wait()
		}
		c.open("d")
		start := time.Now()
		c.tasks.Go(func() { c.tryJoin("d", "a") })
		if c.expect("k", "v", "d"); time.Since(start) >= node.HoldDuration {
			t.Errorf("a new node that was told to join has held a request for %v", time.Since(start))
		}
	})
}

func TestNewNodeCanJoinClusterThroughNodeThatIsStillRejoining(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startMembers(abc)
		c.kill("c")
		c.open("c")
		c.open("d")
		c.join("d", "c")
		c.expect("k", "v", "c", "d")
		c.awaitOneCluster("a", "b", "c", "d")
	})
}

func TestAutomaticRejoinDoesNotOverrideOperatorActions(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(c *cluster, dir string){
		"it joins another cluster": func(c *cluster, _ string) {
			c.start("x")
			c.kill("c")
			c.open("c")
			time.Sleep(node.HoldDuration / 2) // it has been called
			c.join("c", "x")
			time.Sleep(15 * time.Second)
			c.expectPeers("x", "c")
			c.expect("k", "-", "x", "c")

			c.kill("c")
			c.open("c")
			c.expectRefusal("c", "several clusters")
		},
		"it leaves during the hold, and restarts": func(c *cluster, dir string) {
			disk := func(cfg *Config) { cfg.DataDir = dir }
			c.kill("c")
			c.open("c", disk)
			c.standAlone("c")
			c.expectAlone("c")
			c.stop("c")
			c.open("c", disk)
			c.expectAlone("c")
		},
		"it has left, and another node names it in --join": func(c *cluster, _ string) {
			c.start("d", withJoin("c:1"))
			c.leave("c")
			c.kill("c")
			c.open("c")
			c.expectAlone("c")
		},
		"it was forgotten": func(c *cluster, _ string) {
			c.kill("c")
			if _, err := c.forget("a", "c", false); err != nil {
				c.t.Fatal(err)
			}
			c.open("c")
			c.expectAlone("c")
		},
		"it has another name": func(c *cluster, _ string) {
			c.kill("c")
			c.open("c", func(cfg *Config) { cfg.Name = "other" })
			c.expect("k", "-", "c")
		},
		"it has another cluster name": func(c *cluster, _ string) {
			c.kill("c")
			c.open("c", func(cfg *Config) { cfg.Cluster = "other" })
			c.expectAlone("c")
		},
		"another node was told to join it": func(c *cluster, _ string) {
			c.kill("c")
			heal := c.cutOff("c", "a", "b")
			c.startCluster("c", "d")
			heal()
			time.Sleep(15 * time.Second)
			c.awaitOneCluster("c", "d")
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				c.startMembers(abc)
				run(c, dir)
			})
		})
	}
}

func TestRejoinNeedsClusterSecret(t *testing.T) {
	secret := func(s string) func(*Config) { return func(cfg *Config) { cfg.Secret = s } }
	for _, theirs := range []string{"", sharedSecret} {
		runSim(t, func(c *cluster) {
			c.startMembers(abc, secret(theirs))
			c.kill("c")
			c.open("c", secret(otherSecret))
			c.expect("k", "-", "c")
			c.expectAlone("c")
			c.kill("c")
			c.open("c", secret(theirs))
			c.expectRejoin("c", abc...)
		})
	}
}

func TestRejoinWaitsDuringQuorumLoss(t *testing.T) {
	t.Parallel()
	for _, names := range [][]string{{"a", "b"}, abc} {
		for _, down := range []time.Duration{0, 30 * time.Second} {
			t.Run(fmt.Sprint(len(names), " nodes after ", down), func(t *testing.T) {
				runSim(t, func(c *cluster) {
					c.startCluster(names...)
					c.put("a", "k", "v")
					time.Sleep(5 * time.Second) // until all vote

					survivor, empty := names[len(names)-1], names[:len(names)-1]
					c.kill(empty...)
					time.Sleep(down)
					for _, name := range empty {
						c.open(name)
					}
					for _, name := range empty {
						c.expectRefusal(name, "dht raft recover")
					}

					c.recover(survivor, 0)
					time.Sleep(15 * time.Second)
					for _, name := range empty {
						c.expectRefusal(name, "dht join")
						c.join(name, survivor)
					}
					c.expect("k", "v", names...)
				})
			})
		}
	}
}

func TestNodeRejoinsTwoNodeClusterAfterGracefulStop(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b")
		c.putKeys("a")
		time.Sleep(5 * time.Second)
		c.stop("b")
		c.open("b")
		c.expectRejoin("b", "a", "b")
	})
}

// Nodes in memory are restarted one after another until nothing is left of their cluster.
func TestRejoinIsAbandonedWhenNoFormerMemberRemains(t *testing.T) {
	runSim(t, func(c *cluster) {
		c.startCluster("a", "b")
		time.Sleep(5 * time.Second)
		c.kill("a")
		c.open("a")
		c.expectRefusal("a", "no leader")
		c.kill("b")
		c.open("b")
		c.join("b", "a")
		c.awaitOneCluster("a", "b")
	})
}

func TestNodeRejoinsThroughAnotherPeerWhenSeedIsDown(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := numbered("n", 5)
		c.startMembers(names)
		time.Sleep(5 * time.Second) // until all vote
		c.kill("n1", "n2")
		c.start("n2", withJoin("n1:1"))
		c.expect("k", "v", "n2")
	})
}

func TestLinearizableWhileNodesRestartEmpty(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	runSim(t, func(c *cluster) {
		names := numbered("n", 4)
		c.startMembers(names)
		c.net.slow(2 * time.Millisecond)
		w := startWorkload(c, s, workInterval, names...)
		r := rand.New(rand.NewPCG(s, 400))
		for range soak.Size(4, 15) {
			time.Sleep(time.Duration(r.IntN(3000)) * time.Millisecond)
			c.awaitOneMap(names)
			c.awaitVoters(names)
			w.restartEmpty(r, names[r.IntN(len(names))])
		}
		w.end()
		c.awaitOneMap(names)
		w.expectOnce(names...)
	})
}
