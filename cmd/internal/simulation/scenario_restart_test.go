package simulation

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/soak"
)

// shutdownModes are ways to stop all nodes of a cluster. Each returns a function that restarts one of them.
var shutdownModes = []struct {
	name string
	end  func(m *machines, names []string) (start func(name string))
	// together is true if they stop at the same moment, so that all replicas stay in sync.
	together bool
}{
	{"all are stopped, as a loop in a shell does", inTurn(20*time.Millisecond, (*machines).stop), true},
	{"all are killed at once", (*machines).kill, true},
	{"one is stopped after the other", inTurn(7*time.Second, (*machines).stop), false},
	{"one is stopped after the other, with minutes between them", inTurn(time.Minute, (*machines).stop), false},
	{"some are stopped, the others killed", inTurn(4*time.Second, (*machines).stop, (*machines).kill), false},
}

// inTurn stops one node after the other, with a pause between them, cycling through ways.
func inTurn(pause time.Duration, ways ...func(*machines, []string) func(string)) func(*machines, []string) func(string) {
	return func(m *machines, names []string) func(name string) {
		starts := make([]func(string), len(names))
		var ending sync.WaitGroup
		for i, name := range names {
			ending.Go(func() {
				start := time.Now()
				starts[i] = ways[i%len(ways)](m, []string{name})
				if time.Since(start) >= stopTimeout {
					m.c.t.Errorf("%s waited for other nodes until its time was over", name)
				}
			})
			time.Sleep(pause)
		}
		ending.Wait()
		return func(name string) { starts[slices.Index(names, name)](name) }
	}
}

// quorums returns every minimal quorum of the names.
func quorums(names []string) (all [][]string) {
	for bits := range 1 << len(names) {
		var some []string
		for i, name := range names {
			if bits>>i&1 == 1 {
				some = append(some, name)
			}
		}
		if len(some) == len(names)/2+1 {
			all = append(all, some)
		}
	}
	return all
}

// However the nodes were stopped, restarting any quorum of them restores service.
func TestRestartOfAnyQuorumServesAgain(t *testing.T) {
	for _, count := range []int{2, 3, 5} {
		for mode, how := range shutdownModes {
			if !soak.Enabled && count == 5 && mode%2 == 1 {
				continue
			}

			t.Run(fmt.Sprintf("%d nodes, %s", count, how.name), func(t *testing.T) {
				t.Parallel()
				dir := memoryDir(t)
				runSim(t, func(c *cluster) {
					names := numbered("n", count)
					m := startMachines(c, dir, names...)
					c.joinFirst(names)

					all := quorums(names)
					for round, back := range all {
						if !soak.Enabled && round != 2*mode%len(all) {
							continue // the gate tries another quorum with each mode
						}

						c.awaitOneMap(names)
						if count > 2 {
							c.awaitVoters(names)
						}
						value := fmt.Sprint("round ", round)
						for _, key := range c.keyOfEach() {
							c.put("n1", key, value)
						}

						order := slices.Concat(names[round%count:], names[:round%count])
						start := how.end(m, order)
						for _, name := range back {
							start(name)
						}
						c.expectServed(back, value, how.together)

						for _, name := range names {
							if !slices.Contains(back, name) {
								start(name)
							}
						}
						for _, name := range names {
							c.awaitReady(c.node(name))
						}
					}
				})
			})
		}
	}
}

// All nodes restart at new addresses, as containers do. They need contacts to find each other.
func TestRestartOfAllNodesAtNewAddresses(t *testing.T) {
	const three, five = "10.0.0.1:1 10.0.0.2:1 10.0.0.3:1", "10.0.0.1:1 10.0.0.2:1 10.0.0.3:1 10.0.0.4:1 10.0.0.5:1"
	tests := []struct {
		name      string
		old, now  string // addresses of n1, n2, ...
		join      string // contacts that each node is started with
		laterJoin string // contacts that n1 later gets with dht join
	}{
		{"each is told of all", "a:1 b:1 c:1", three, three, ""},
		{"each is told of one, which lacks the end of the log", "a:1 b:1 c:1 d:1 e:1", five, "10.0.0.1:1", ""},
		{"a name stands for all", "a:1 b:1 c:1 d:1 e:1", five, "all:1", ""},
		{"one is told of the others", "a:1 b:1 c:1", three, "", "10.0.0.2:1 10.0.0.3:1"},
		{"they have changed places", "a:1 b:1 c:1", "b:1 c:1 a:1", "a:1 b:1 c:1", ""},
		{"they have changed places, and one is told of the others", "a:1 b:1 c:1", "b:1 c:1 a:1", "", "c:1 a:1"},
		{"one is where another one was", "a:1 b:1 c:1 d:1 e:1", "b:1 v:1 w:1 x:1 y:1", "b:1", ""},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				old, now := strings.Fields(tt.old), strings.Fields(tt.now)
				ctx, cancel := timeout(10 * time.Minute)
				defer cancel()

				names := numbered("n", len(old))
				m := newMachines(c, dir, names...)
				for i, name := range names {
					m.open(name, c.at(old[i]))
					c.awaitReady(c.node(name))
					if i > 0 {
						if _, err := c.node(name).Join(ctx, contactsAt(old[0])); err != nil {
							c.t.Fatal(err)
						}
					}
				}
				c.awaitOneMap(names)
				c.put("n1", "k", "v")

				inTurn(7*time.Second, (*machines).stop)(m, names)
				addresses := make(map[string]string)
				c.hosts = make(map[string][]netip.Addr)
				for i, name := range names {
					addresses[name] = now[i]
					if ip, err := netip.ParseAddrPort(now[i]); err == nil {
						c.hosts["all"] = append(c.hosts["all"], ip.Addr())
					}
				}

				for i, name := range names {
					m.open(name, c.at(now[i]), func(cfg *Config) { cfg.Join = contactsAt(tt.join) })
				}
				if tt.laterJoin != "" {
					c.awaitNotReady("n1", "has a new address") // no operator thinks of it earlier
					report, err := c.node("n1").Join(ctx, contactsAt(tt.laterJoin))
					if err != nil || !report.AlreadyMember {
						c.t.Fatalf("join: got %+v, %v, want a member", report, err)
					}
				}

				for _, name := range names {
					c.awaitReady(c.node(name))
					c.expect("k", "v", name)
				}
				for _, name := range names {
					c.expectAddresses(name, addresses)
				}
			})
		})
	}
}

func contactsAt(addresses string) (contacts []admin.Contact) {
	for a := range strings.FieldsSeq(addresses) {
		contacts = append(contacts, admin.Contact{Address: a})
	}
	return contacts
}

// expectServed waits until these nodes serve every partition, or only those with an in-sync replica on them.
func (c *cluster) expectServed(names []string, value string, all bool) {
	c.t.Helper()
	for _, name := range names {
		c.eventually(time.Minute, "in the cluster", func() error {
			if reason := c.node(name).GateReason(); reason != "" {
				return errors.New(reason)
			}
			return nil
		})
	}

	var wg sync.WaitGroup
	for p, key := range c.keyOfEach() {
		row := c.node(names[0]).Ring().Rows[p]
		here := slices.ContainsFunc(names, func(name string) bool {
			return slices.Contains(row.InSync, c.node(name).Membership().Record.Node)
		})
		if !here && !all {
			continue
		}

		wg.Go(func() {
			for _, name := range names {
				if got, err := read(c.t.Context(), c.node(name), key); err != nil || got != value {
					c.t.Errorf("partition %d, in sync at %v, through %s: got %q, %v; want %q", p, row.InSync, name, got, err, value)
				}
			}
			c.eventually(time.Minute, "written", func() error {
				o := execute(c.node(names[0]), request{kind: put, key: key, value: value})
				if errors.Is(o.err, partition.ErrUnknown) {
					return nil
				}
				return o.err
			})
		})
	}
	wg.Wait()
}

// Releases may be mixed during a rolling upgrade. Once all nodes have the new one, there is no downgrade.
func TestRollingUpgradeRaisesFeatureLevel(t *testing.T) {
	t.Parallel()
	dirs := map[string]string{"p1": t.TempDir(), "p2": t.TempDir()}
	const last, next = partition.NewestLevel, partition.NewestLevel + 1
	runSim(t, func(c *cluster) {
		of := func(name string, level partition.Level) func(*Config) {
			return func(cfg *Config) { cfg.DataDir, cfg.Level = dirs[name], level }
		}

		c.start("p1", of("p1", last))
		c.start("p2", of("p2", last))
		c.join("p2", "p1")
		c.put("p1", "k", "v")

		for i, name := range []string{"p1", "p2"} {
			c.stop(name)
			c.start(name, of(name, next))
			c.expect("k", "v", "p1", "p2")
			if got, want := c.node(name).Ring().Level, last+partition.Level(i); got != want {
				t.Errorf("after %d new releases level %d is in use, want %d", i+1, got, want)
			}
		}

		c.start("p3")
		if _, err := c.tryJoin("p3", "p1"); err == nil || !strings.Contains(err.Error(), fsm.ErrOldRelease.Error()) {
			t.Errorf("an old release joins: %v, want ErrOldRelease", err)
		}

		c.stop("p2")
		n := c.open("p2", of("p2", last))
		errIs(t, n.Wait(), fsm.ErrOldRelease)
	})
}

func TestRestartOfQuorumAtNewAddresses(t *testing.T) {
	dirs := map[string]string{"a": memoryDir(t), "b": memoryDir(t), "c": memoryDir(t)}
	runSim(t, func(c *cluster) {
		for name, dir := range dirs {
			c.start(name, func(cfg *Config) { cfg.DataDir = dir })
		}
		c.join("b", "a")
		c.join("c", "a")
		c.put("a", "k", "v")
		c.stop("a")
		c.stop("b")
		for _, name := range []string{"a", "b"} {
			c.open(name, c.at(name+":2"), joining("c"), func(cfg *Config) { cfg.DataDir = dirs[name] })
		}
		c.awaitReady(c.node("a"))
		c.awaitReady(c.node("b"))
		c.expect("k", "v", "a", "b", "c")
		c.expectAddresses("c", map[string]string{"a": "a:2", "b": "b:2", "c": "c:1"})
	})
}
