package simulation

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"pipelinedht/cmd/internal/node"
	"pipelinedht/tests/soak"
)

// Repeatedly, two of five nodes are cut off and restart empty. Some of them bootstrap a second cluster, and accept
// writes. Once the network has healed, all are one cluster with all keys. A second cluster of both nodes needs an
// operator for that.
func TestClustersBootstrappedWhileCutOffMerge(t *testing.T) {
	t.Parallel()
	s := soak.Seed(t)
	for round := range uint64(soak.Size(1, 4)) {
		r := rand.New(rand.NewPCG(s, round))
		lists := joinLists[r.IntN(len(joinLists))]
		t.Run(fmt.Sprintf("%d %s", round, lists.name), func(t *testing.T) {
			runSim(t, func(c *cluster) {
				names := numberedAddresses(c, 5)
				open := func(i int) { c.open(names[i], withJoin(addresses(lists.of(names, i))...)) }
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
					time.Sleep(10 * time.Second) // until there are as many voters as possible
					order := r.Perm(len(names))
					away, there := order[:2], order[2:]
					var heal []func()
					for _, i := range away {
						c.net.kill(names[i] + ":1")
						c.crash(names[i])
						for _, k := range there {
							heal = append(heal, c.net.partition(names[i]+":1", names[k]+":1"))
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
					if first := names[away[0]]; slices.Contains(c.node(first).Peers(), names[away[1]]) && len(c.node(first).Peers()) == 2 {
						c.awaitNotReady(first, "second cluster")
						c.eventually(time.Minute, "joined", func() error {
							_, err := c.tryJoin(first, names[there[0]])
							return err
						})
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

// a has restarted empty and cannot reach its cluster, so it bootstraps another one, and d joins it. The second cluster
// has keys, so an operator must move d. Then a is alone, and follows by itself.
//
//test:race
func TestSecondClusterMergesOnceReachable(t *testing.T) {
	runSim(t, func(c *cluster) {
		for _, name := range []string{"a", "b", "c"} {
			c.start(name, withJoin("a:1"))
		}
		c.put("b", "first", "1")

		c.stop("a")
		var heal []func()
		for _, x := range []string{"a:1", "d:1"} {
			for _, y := range []string{"b:1", "c:1"} {
				heal = append(heal, c.net.partition(x, y))
			}
		}

		c.start("a", withJoin("a:1"))
		c.start("d", withJoin("a:1"))
		c.expectPeers("a", "d")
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
		time.Sleep(2 * node.DiscoveryInterval) // until d has the redirect: after its own join it sleeps for up to 1.5 intervals
		c.join("d", "b")

		all := []string{"a", "b", "c", "d"}
		c.awaitOneCluster(all...)
		c.expect("first", "1", all...)
		for _, k := range numbered("second", 20) {
			c.expect(k, k, all...)
		}
	})
}

// Node a has left, so it is in no partition map. It restarts while cut off and bootstraps a second cluster, which merges
// when the other nodes' invitation arrives.
//
//test:race
func TestSecondClusterMergesByInvitation(t *testing.T) {
	dirs := map[string]string{"b": memoryDir(t), "c": memoryDir(t)}
	runSim(t, func(c *cluster) {
		open := func(name string) {
			c.open(name, withJoin("a:1"), func(cfg *Config) { cfg.DataDir = dirs[name] })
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

		heal := []func(){c.net.partition("a:1", "b:1"), c.net.partition("a:1", "c:1")}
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

// An operator has moved node n to another cluster. Node m is still in n's --join list, but n must not invite m.
func TestMovingNodeToAnotherClusterDoesNotMergeTheClusters(t *testing.T) {
	dirs := map[string]string{"m": memoryDir(t), "n": memoryDir(t)}
	runSim(t, func(c *cluster) {
		open := func(name string) {
			c.open(name, withJoin("m:1"), func(cfg *Config) { cfg.DataDir = dirs[name] })
		}
		c.start("old", inMemoryByChoice)
		time.Sleep(manyPolls)
		open("m")
		open("n")
		c.awaitOneCluster("m", "n")
		c.join("n", "old")
		for range 2 {
			time.Sleep(manyPolls)
			c.expectPeers("m")
			c.expectPeers("old", "n")
			for _, name := range []string{"m", "n"} {
				c.stop(name)
				open(name)
				c.awaitReady(c.node(name))
			}
		}
	})
}

// A node that has bootstrapped keeps looking for an older cluster after a restart.
//
//test:race
func TestAccidentalSecondClusterMergesWithOriginalAfterRestart(t *testing.T) {
	dirs := map[string]string{"a": memoryDir(t), "d": memoryDir(t)}
	runSim(t, func(c *cluster) {
		onDisk := func(cfg *Config) { cfg.DataDir = dirs[cfg.Name] }
		for _, name := range []string{"a", "b", "c"} {
			c.start(name, withJoin("a:1"))
		}

		c.stop("a")
		var heal []func()
		for _, x := range []string{"a:1", "d:1"} {
			for _, y := range []string{"b:1", "c:1"} {
				heal = append(heal, c.net.partition(x, y))
			}
		}

		for range 2 {
			c.open("a", onDisk, withJoin("a:1"))
			c.open("d", onDisk, withJoin("a:1"))
			c.awaitReady(c.node("a"))
			c.awaitReady(c.node("d"))
			c.expectPeers("a", "d")
			c.put("a", "k", "v")
			c.stop("a")
			c.stop("d")
		}

		c.open("a", onDisk, withJoin("a:1"))
		c.open("d", onDisk, withJoin("a:1"))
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
		time.Sleep(2 * node.DiscoveryInterval) // until d has the redirect: after its own join it sleeps for up to 1.5 intervals
		c.join("d", "b")

		c.awaitOneCluster("a", "b", "c", "d")
		c.expect("k", "v", "a", "b", "c", "d")
	})
}

func TestEmptySecondClusterMergesByItself(t *testing.T) {
	runSim(t, func(c *cluster) {
		heal := c.startSecondCluster()
		heal()
		c.awaitNotReady("a", "")
		time.Sleep(2 * node.DiscoveryInterval) // until d has the redirect
		c.awaitOneCluster("a", "b", "c", "d")
	})
}

// startSecondCluster starts a cluster of a, b and c. Then a restarts empty and cut off, and forms a second cluster with d.
func (c *cluster) startSecondCluster() (heal func()) {
	for _, name := range abc {
		c.start(name, withJoin("a:1"))
	}
	c.awaitVoters(abc)

	c.kill("a")
	healA, healD := c.cutOff("a", "b", "c"), c.cutOff("d", "b", "c")
	c.start("a", withJoin("a:1"))
	c.start("d", withJoin("a:1"))
	return func() {
		healA()
		healD()
	}
}
