package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

// toldToJoin is the option of a node that was started with --join.
func toldToJoin(addresses ...string) func(*Config) {
	return func(cfg *Config) {
		for _, a := range addresses {
			cfg.Join = append(cfg.Join, admin.Contact{Address: a})
		}
	}
}

// awaitOneCluster waits until all nodes are ready in one settled cluster. On the way there, no two nodes may
// be ready in different clusters. Otherwise clients behind a load balancer would see two tables.
func (c *cluster) awaitOneCluster(names ...string) {
	c.t.Helper()
	c.eventually(5*time.Minute, "one cluster", func() error {
		var waits []error
		ready := make(map[partition.ClusterID]string)
		for _, name := range names {
			n := c.node(name)
			if err := n.Ready(); err != nil {
				waits = append(waits, fmt.Errorf("%s: %w", name, err))
				continue
			}
			ready[n.membership().Record.Cluster] = name
			if m := n.membership().Raft.Map(); len(m.Peers) != len(names) || !m.Settled() {
				waits = append(waits, fmt.Errorf("%s: has %d peers", name, len(m.Peers)))
			}
		}
		if len(ready) > 1 {
			c.t.Fatalf("nodes are ready in different clusters: %v", ready)
		}
		return errors.Join(waits...)
	})
	c.peers(names...)
}

// numberedAddresses are hosts named by their addresses, for which the name dht stands.
func numberedAddresses(c *cluster, n int) (names []string) {
	c.hosts = make(map[string][]netip.Addr)
	for i := range n {
		ip := netip.AddrFrom4([4]byte{10, 0, 0, byte(1 + i)})
		names = append(names, ip.String())
		c.hosts["dht"] = append([]netip.Addr{ip}, c.hosts["dht"]...) // the lowest comes last
	}
	return names
}

// joinLists are the ways in which people give --join to several nodes. Each returns what the node with number
// i gets.
var joinLists = []struct {
	name string
	of   func(all []string, i int) []string
	ring bool // no node is its own first contact, so one node alone cannot begin
}{
	{"the first", func(all []string, _ int) []string { return all[:1] }, false},
	{"all", func(all []string, _ int) []string { return all }, false},
	{"the others", func(all []string, i int) []string { return slices.Delete(slices.Clone(all), i, i+1) }, true},
	{"the next", func(all []string, i int) []string { return []string{all[(i+1)%len(all)]} }, true},
	{"itself first", func(all []string, i int) []string { return slices.Concat(all[i:], all[:i]) }, false},
	{"a name with all addresses", func([]string, int) []string { return []string{"dht"} }, false},
}

// addresses returns where the nodes with these names are reached.
func addresses(names []string) []string {
	var all []string
	for _, name := range names {
		all = append(all, name+":1")
	}
	return all
}

func TestNodesThatAreToldToJoinBecomeOneCluster(t *testing.T) {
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
			if lists.ring && order.Pause == 0 {
				continue
			}
			t.Run(lists.name+", "+order.name, func(t *testing.T) {
				inBubble(t, func(c *cluster) {
					names := numberedAddresses(c, 3)
					for _, i := range order.starts {
						n := c.open(names[i], toldToJoin(addresses(lists.of(names, i))...))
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

// With many routers, a machine behind them cannot reach its own network by the address that others use.
func TestNodesThatDoNotReachTheirOwnAddressBecomeOneCluster(t *testing.T) {
	inBubble(t, func(c *cluster) {
		names := []string{"a", "b", "c"}
		for _, name := range names {
			c.open(name, toldToJoin(addresses(names)...), func(cfg *Config) {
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

// The first node of a cluster has no peer that could check its --advertise.
func TestANodeDoesNotJoinOneThatGivesAWrongAddress(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.start("a", func(cfg *Config) { cfg.Advertise = "localhost:1" })
		b := c.open("b", toldToJoin("a:1"))
		time.Sleep(time.Minute)
		c.within(0, "ready", b.Ready, "a at a:1", "localhost:1", "--advertise")
		c.start("c")
		c.within(5*time.Second, "join", func() error {
			_, err := c.tryJoin("c", "a")
			return err
		}, "a at a:1", "localhost:1", "--advertise")
		c.peers("a")
		c.stop("a")
		c.start("a")
		c.awaitOneCluster("a", "b")
	})
}

// Again and again two of five nodes are cut off and lose their memory. Some of them begin a second cluster,
// and take writes. When all hear each other again, they are one cluster with all keys.
func TestClustersThatWereBegunWhileCutOffBecomeOneWithAllKeys(t *testing.T) {
	t.Parallel()
	s := harness.Seed(t)
	for round := range uint64(rounds(2, 4)) {
		r := rand.New(rand.NewPCG(s, round))
		lists := joinLists[r.IntN(len(joinLists))]
		t.Run(fmt.Sprintf("%d %s", round, lists.name), func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				names := numberedAddresses(c, 5)
				open := func(i int) { c.open(names[i], toldToJoin(addresses(lists.of(names, i))...)) }
				for i := range names {
					open(i)
				}
				c.awaitOneCluster(names...)
				var keys []string
				put := func(name, prefix string) {
					for _, k := range numbered(prefix, 10) {
						c.put(name, k, k)
						keys = append(keys, k)
					}
				}
				put(names[1], "first")
				for cut := range 3 {
					time.Sleep(10 * time.Second) // until as many vote as can
					order := r.Perm(len(names))
					away, there := order[:2], order[2:]
					var heal []func()
					for _, i := range away {
						c.net.kill(names[i] + ":1")
						c.crash(names[i])
						for _, k := range there {
							heal = append(heal, c.net.part(names[i]+":1", names[k]+":1"))
						}
					}
					for _, i := range away {
						open(i)
						time.Sleep(time.Duration(r.Int64N(int64(8 * time.Second))))
					}
					time.Sleep(time.Duration(r.Int64N(int64(15 * time.Second))))
					for _, i := range away {
						if c.node(names[i]).Ready() == nil {
							put(names[i], fmt.Sprintf("%d of %d: ", cut, i))
						}
					}
					for _, f := range heal {
						f()
					}
					c.eventually(time.Minute, "one cluster", func() error {
						for _, name := range names {
							m := c.node(name).Ring()
							if err := c.node(name).Ready(); err != nil || len(m.Peers) != len(names) || !m.Settled() {
								return fmt.Errorf("%s has %v: %w", name, c.node(name).Peers(), err)
							}
						}
						return nil
					})
					for _, k := range keys {
						c.expect(k, k, names...)
					}
				}
			})
		})
	}
}

// Nothing is on a disk, so each node comes back without its memory. That includes the first one, which may
// begin a cluster.
func TestARollingRestartOfNodesInMemoryKeepsAllKeys(t *testing.T) {
	t.Parallel()
	names := []string{"a", "b", "c"}
	for _, tt := range []struct {
		name string
		end  func(c *cluster, name string)
	}{
		{"stopped", func(c *cluster, name string) { c.stop(name) }},
		{"killed", func(c *cluster, name string) {
			c.net.kill(name + ":1")
			c.crash(name)
		}},
		{"away until others have its copies", func(c *cluster, name string) {
			c.net.kill(name + ":1")
			c.crash(name)
			time.Sleep(10 * time.Minute)
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inBubble(t, func(c *cluster) {
				for _, name := range names {
					c.start(name, toldToJoin("a:1"))
				}
				keys := numbered("k", 100)
				for _, k := range keys {
					c.put("b", k, k)
				}
				for _, name := range names {
					tt.end(c, name)
					c.start(name, toldToJoin("a:1"))
				}
				c.awaitOneCluster(names...)
				for _, k := range keys {
					c.expect(k, k, names...)
				}
			})
		})
	}
}

func TestANodeThatFindsNobodyWaitsAndSaysForWhom(t *testing.T) {
	inBubble(t, func(c *cluster) {
		b := c.open("b", toldToJoin("a:1"))
		time.Sleep(10 * time.Minute)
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

func TestANodeIsLetInAsSoonAsItsNameIsFree(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startCluster("a", "b", "c")
		c.put("a", "k", "v")
		c.net.kill("c:1")
		c.crash("c")
		c.start("elsewhere", toldToJoin("a:1"), func(cfg *Config) { cfg.Name = "c" })
		c.expect("k", "v", "elsewhere")
		if got := c.node("a").Peers(); !slices.Equal(got, []string{"a", "b", "c"}) {
			t.Errorf("peers: got %v, want a, b and the new c", got)
		}
	})
}

// a has lost its memory and cannot reach its cluster, so it begins another one, and d joins it.
func TestASecondClusterJoinsTheFirstOneAsSoonAsTheyHearEachOther(t *testing.T) {
	inBubble(t, func(c *cluster) {
		for _, name := range []string{"a", "b", "c"} {
			c.start(name, toldToJoin("a:1"))
		}
		c.put("b", "first", "1")
		c.stop("a")
		var heal []func()
		for _, x := range []string{"a:1", "d:1"} {
			for _, y := range []string{"b:1", "c:1"} {
				heal = append(heal, c.net.part(x, y))
			}
		}
		c.start("a", toldToJoin("a:1"))
		c.start("d", toldToJoin("a:1"))
		c.peers("a", "d")
		for _, k := range numbered("second", 20) {
			c.put("d", k, k)
		}
		for _, f := range heal {
			f()
		}
		c.eventually(time.Minute, "heard", func() error {
			if c.node("a").Ready() == nil {
				return errors.New("a is ready in the second cluster")
			}
			return nil
		})
		time.Sleep(2 * searchInterval) // until d has heard of it: after its own join it pauses for up to 1.5 of these
		all := []string{"a", "b", "c", "d"}
		c.awaitOneCluster(all...)
		c.expect("first", "1", all...)
		for _, k := range numbered("second", 20) {
			c.expect(k, k, all...)
		}
	})
}

// b alone cannot let a in. But what it has counts more than an empty table.
func TestANodeDoesNotBeginAgainWhileItsFormerClusterHasNoMajority(t *testing.T) {
	inBubble(t, func(c *cluster) {
		for _, name := range []string{"a", "b", "c"} {
			c.start(name, toldToJoin("a:1"))
		}
		for _, name := range []string{"a", "c"} {
			c.net.kill(name + ":1")
			c.crash(name)
		}
		a := c.open("a", toldToJoin("a:1"))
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

// The first node is no longer a peer, so no node looks for it. It comes back by the line with which it began
// the cluster. The others know of it only by their own lines.
func TestTheFirstNodeDoesNotBeginAgainAfterItWasTakenOut(t *testing.T) {
	t.Run("at once, and the others start again", func(t *testing.T) {
		dirs := map[string]string{"b": memoryDir(t), "c": memoryDir(t)}
		inBubble(t, func(c *cluster) {
			open := func(name string) {
				c.open(name, toldToJoin("a:1"), func(cfg *Config) { cfg.DataDir = dirs[name] })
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
			inBubble(t, func(c *cluster) {
				for _, name := range []string{"a", "b", "c"} {
					c.open(name, toldToJoin("a:1"))
				}
				c.awaitOneCluster("a", "b", "c")
				c.put("a", "k", "v")
				time.Sleep(time.Minute)
				if how == "leave" {
					c.leave("a")
					c.stop("a")
				} else {
					c.die("a")
					c.eventually(time.Minute, "forgotten", func() error {
						_, err := c.node("b").Forget(context.Background(), "a", false)
						return err
					})
				}
				c.open("a", toldToJoin("a:1"))
				c.awaitOneCluster("a", "b", "c")
				c.expect("k", "v", "a")
			})
		})
	}
}

func TestTheWordOfAnOperatorEndsTheSearch(t *testing.T) {
	inBubble(t, func(c *cluster) {
		b := c.open("b", toldToJoin("a:1"))
		time.Sleep(time.Minute)
		c.leave("b") // it is in no cluster, and will serve alone
		if err := b.Ready(); err != nil {
			t.Errorf("after a leave: %v", err)
		}
		c.start("a")
		time.Sleep(time.Minute)
		c.peers("b")
		c.join("b", "a")
		c.leave("b")
		time.Sleep(time.Minute)
		c.peers("b")
	})
}

// a was taken out while no node could reach it, and the others do not remember. So it begins a second
// cluster, until it hears that they were told to join it.
func TestASecondClusterThatNobodyRemembersJoinsTheFirstOne(t *testing.T) {
	dirs := map[string]string{"b": memoryDir(t), "c": memoryDir(t)}
	inBubble(t, func(c *cluster) {
		open := func(name string) {
			c.open(name, toldToJoin("a:1"), func(cfg *Config) { cfg.DataDir = dirs[name] })
		}
		for _, name := range []string{"a", "b", "c"} {
			open(name)
		}
		c.awaitOneCluster("a", "b", "c")
		c.put("b", "first", "1")
		c.leave("a")
		for _, name := range []string{"a", "b", "c"} {
			c.stop(name)
		}
		heal := []func(){c.net.part("a:1", "b:1"), c.net.part("a:1", "c:1")}
		open("a")
		open("b")
		open("c")
		c.awaitReady(c.node("a"))
		c.put("a", "second", "2")
		for _, f := range heal {
			f()
		}
		c.eventually(time.Minute, "heard", func() error {
			if c.node("a").Ready() == nil {
				return errors.New("a is ready in the second cluster")
			}
			return nil
		})
		c.awaitOneCluster("a", "b", "c")
		c.expect("first", "1", "a", "b", "c")
		c.expect("second", "2", "a", "b", "c")
	})
}

// An operator has taken n to another cluster. It is still told to join m, and does not fetch it.
func TestAClusterDoesNotFollowANodeThatAnOperatorHasMoved(t *testing.T) {
	dirs := map[string]string{"m": memoryDir(t), "n": memoryDir(t)}
	inBubble(t, func(c *cluster) {
		open := func(name string) {
			c.open(name, toldToJoin("m:1"), func(cfg *Config) { cfg.DataDir = dirs[name] })
		}
		c.startAll("old")
		time.Sleep(time.Minute)
		open("m")
		open("n")
		c.awaitOneCluster("m", "n")
		c.join("n", "old")
		for range 2 {
			time.Sleep(time.Minute)
			c.peers("m")
			c.peers("old", "n")
			for _, name := range []string{"m", "n"} {
				c.stop(name)
				open(name)
				c.awaitReady(c.node(name))
			}
		}
	})
}

// A founder looks for an older cluster after a restart, too.
func TestASecondClusterOnDiskJoinsTheFirstOneAfterARestart(t *testing.T) {
	dirs := map[string]string{"a": memoryDir(t), "d": memoryDir(t)}
	inBubble(t, func(c *cluster) {
		onDisk := func(cfg *Config) { cfg.DataDir = dirs[cfg.Name] }
		for _, name := range []string{"a", "b", "c"} {
			c.start(name, toldToJoin("a:1"))
		}
		c.stop("a")
		var heal []func()
		for _, x := range []string{"a:1", "d:1"} {
			for _, y := range []string{"b:1", "c:1"} {
				heal = append(heal, c.net.part(x, y))
			}
		}
		for range 2 {
			c.open("a", onDisk, toldToJoin("a:1"))
			c.open("d", onDisk, toldToJoin("a:1"))
			c.awaitReady(c.node("a"))
			c.awaitReady(c.node("d"))
			c.peers("a", "d")
			c.put("a", "k", "v")
			c.stop("a")
			c.stop("d")
		}
		c.open("a", onDisk, toldToJoin("a:1"))
		c.open("d", onDisk, toldToJoin("a:1"))
		c.awaitReady(c.node("a"))
		for _, f := range heal {
			f()
		}
		c.eventually(time.Minute, "heard", func() error {
			if c.node("a").Ready() == nil {
				return errors.New("a is ready in the second cluster")
			}
			return nil
		})
		time.Sleep(2 * searchInterval) // until d has heard of it: after its own join it pauses for up to 1.5 of these
		c.awaitOneCluster("a", "b", "c", "d")
		c.expect("k", "v", "a", "b", "c", "d")
	})
}

func TestAMemberOnDiskComesBackWithoutASearch(t *testing.T) {
	dir := memoryDir(t)
	inBubble(t, func(c *cluster) {
		onDisk := func(cfg *Config) { cfg.DataDir = dir }
		c.startCluster("a", "b")
		c.start("c", onDisk, toldToJoin("a:1"))
		c.stop("c")
		c.start("c", onDisk, toldToJoin("nobody:1"))
		c.peers("a", "b", "c")
	})
}

// Other clusters may still have a node in their map that was never taken leave of.
func TestANodeGoesWhereItIsToldToAndNotWhereItWas(t *testing.T) {
	inBubble(t, func(c *cluster) {
		c.startAll("a", "b", "c", "x")
		c.join("b", "a")
		c.join("c", "a")
		c.net.kill("c:1")
		c.crash("c")
		c.start("c", toldToJoin("x:1"))
		c.peers("x", "c")

		// Nor does a cluster go where one of its nodes is taken.
		c.start("m", toldToJoin("m:1", "n:1"))
		c.start("n", toldToJoin("m:1", "n:1"))
		time.Sleep(time.Minute)
		c.join("n", "a")
		time.Sleep(time.Minute)
		c.peers("m")
	})
}

func TestAJoinTriesAllAddressesOfANameButTheNodesOwn(t *testing.T) {
	inBubble(t, func(c *cluster) {
		names := numberedAddresses(c, 3)
		c.startAll(names[0], names[2]) // the other one does not answer
		c.join(names[0], "dht")
		c.peers(names[0], names[2])
	})
}

// A node that waits for others says so. If it waits for somebody to correct its settings, that is a warning.
func TestWaitingForACorrectionIsAWarning(t *testing.T) {
	for what, wrong := range map[string]func(*Config){
		"another secret": func(cfg *Config) { cfg.Secret = "another than that of the others" },
		"a name in use":  func(cfg *Config) { cfg.Name = "a" },
	} {
		inBubble(t, func(c *cluster) {
			secret := func(cfg *Config) { cfg.Secret = "the same for all nodes" }
			c.start("a", secret)
			var log strings.Builder
			c.log = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
			c.open("b", secret, toldToJoin("a:1"), wrong)
			time.Sleep(10 * time.Second)
			synctest.Wait()
			if !strings.Contains(log.String(), "not ready yet") {
				t.Errorf("%s: nothing warns of it: %s", what, log.String())
			}
		})
	}
}
