package simulation

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
)

// numberedAddresses returns n IP addresses as node names, and makes the host name dht resolve to all of them.
func numberedAddresses(c *cluster, n int) (names []string) {
	c.hosts = make(map[string][]netip.Addr)
	for i := range n {
		ip := netip.AddrFrom4([4]byte{10, 0, 0, byte(1 + i)})
		names = append(names, ip.String())
		c.hosts["dht"] = append([]netip.Addr{ip}, c.hosts["dht"]...) // the lowest comes last
	}
	return names
}

// joinLists are the usual ways to give --join to several nodes. Each returns the list for node i.
var joinLists = []struct {
	name  string
	of    func(all []string, i int) []string
	waits bool // the first node lists others, so it cannot bootstrap before they have started
}{
	{"the first", func(all []string, _ int) []string { return all[:1] }, false},
	{"all", func(all []string, _ int) []string { return all }, true},
	{"the others", func(all []string, i int) []string { return slices.Delete(slices.Clone(all), i, i+1) }, true},
	{"the next", func(all []string, i int) []string { return []string{all[(i+1)%len(all)]} }, true},
	{"itself first", func(all []string, i int) []string { return slices.Concat(all[i:], all[:i]) }, true},
	{"a name with all addresses", func([]string, int) []string { return []string{"dht"} }, true},
}

// addresses returns where the nodes with these names are reached.
func addresses(names []string) []string {
	var all []string
	for _, name := range names {
		all = append(all, name+":1")
	}
	return all
}

func TestBootstrapFormsOneCluster(t *testing.T) {
	t.Parallel()
	for _, lists := range joinLists {
		for _, order := range []struct {
			name   string
			starts []int
			Pause  time.Duration // between two starts; 0: until the last one is ready
		}{
			{"at once", []int{0, 1, 2}, time.Nanosecond},
			{"each when the last one is ready", []int{0, 1, 2}, 0},
			{"the first one last", []int{2, 1, 0}, 20 * time.Second},
		} {
			if lists.waits && order.Pause == 0 {
				continue
			}

			t.Run(lists.name+", "+order.name, func(t *testing.T) {
				runSim(t, func(c *cluster) {
					names := numberedAddresses(c, 3)
					for _, i := range order.starts {
						n := c.open(names[i], withJoin(addresses(lists.of(names, i))...))
						if order.Pause == 0 {
							c.awaitReady(n)
						}
						time.Sleep(order.Pause)
					}

					c.awaitOneCluster(names...)
				})
			})
		}
	}
}

// Behind many NAT routers, a machine cannot reach itself at its public address.
func TestBootstrapWithoutHairpinNAT(t *testing.T) {
	runSim(t, func(c *cluster) {
		names := []string{"a", "b", "c"}
		for _, name := range names {
			c.open(name, withJoin(addresses(names)...), func(cfg *Config) {
				dial := cfg.Dial
				cfg.Dial = func(ctx context.Context, to string) (net.Conn, error) {
					if to == name+":1" {
						return nil, errRefused
					}
					return dial(ctx, to)
				}
			})
		}
		c.awaitOneCluster(names...)
	})
}

// Without a quorum, node b cannot admit node a. But b has data, so a must not serve an empty cluster.
func TestBootstrapWaitsWhileFormerClusterLacksQuorum(t *testing.T) {
	runSim(t, func(c *cluster) {
		for _, name := range []string{"a", "b", "c"} {
			c.start(name, withJoin("a:1"))
		}
		for _, name := range []string{"a", "c"} {
			c.net.kill(name + ":1")
			c.crash(name)
		}
		a := c.open("a", withJoin("a:1"))
		for range 60 {
			time.Sleep(time.Second)
			if a.Ready() == nil {
				t.Fatal("a is ready, with an empty table")
			}
		}
		if err := a.Ready(); !strings.Contains(err.Error(), "b:1 has no leader") {
			t.Errorf("a waits: %v, want it to name b, which has no leader", err)
		}
	})
}

// The seed node has been removed, so the cluster no longer contacts it as a peer, and knows it only from --join. The
// seed restarts with the command line that originally bootstrapped the cluster.
func TestRemovedSeedNodeRejoinsInsteadOfBootstrappingAgain(t *testing.T) {
	t.Run("at once, and the others start again", func(t *testing.T) {
		dirs := map[string]string{"b": memoryDir(t), "c": memoryDir(t)}
		runSim(t, func(c *cluster) {
			open := func(name string) {
				c.open(name, withJoin("a:1"), func(cfg *Config) { cfg.DataDir = dirs[name] })
			}
			for _, name := range []string{"a", "b", "c"} {
				open(name)
			}
			c.awaitOneCluster("a", "b", "c")
			c.put("a", "k", "v")

			c.leave("a")
			for _, name := range []string{"a", "b", "c"} {
				c.stop(name)
			}

			open("b")
			open("c")
			c.awaitOneCluster("b", "c")
			open("a")
			c.awaitOneCluster("a", "b", "c")
			c.expect("k", "v", "a")
		})
	})

	for _, how := range []string{"leave", "forget"} {
		t.Run(how, func(t *testing.T) {
			runSim(t, func(c *cluster) {
				for _, name := range []string{"a", "b", "c"} {
					c.open(name, withJoin("a:1"))
				}
				c.awaitOneCluster("a", "b", "c")
				c.put("a", "k", "v")
				time.Sleep(manyPolls)

				if how == "leave" {
					c.leave("a")
					c.stop("a")
				} else {
					c.kill("a")
					c.eventually(time.Minute, "forgotten", func() error {
						_, err := c.node("b").Forget(context.Background(), "a", false)
						return err
					})
				}

				c.open("a", withJoin("a:1"))
				c.awaitOneCluster("a", "b", "c")
				c.expect("k", "v", "a")
			})
		})
	}
}

func TestStandaloneNodeServesKeysAfterStartupDelay(t *testing.T) {
	runSim(t, func(c *cluster) {
		start := time.Now()
		c.open("a")
		c.eventually(500*time.Millisecond, "serving", func() error {
			if resp, err := c.client("a").Do("GET", "/", nil); resp.Status != http.StatusOK {
				return fmt.Errorf("GET /: status %d, %v", resp.Status, err)
			}
			return nil
		})
		if took := time.Since(start); took > 500*time.Millisecond {
			t.Errorf("GET / has waited for %v", took)
		}

		c.expect("k", "-", "a")
		if took := time.Since(start); took > node.HoldDuration+500*time.Millisecond {
			t.Errorf("the first response came after %v", took)
		}
		c.put("a", "k", "v")
		c.expect("k", "v", "a")
		c.del("a", "k")
		c.expect("k", "-", "a")
		c.expectPeers("a")
	})
}
