package node

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/partition/admin"
)

// startZones starts one cluster whose nodes are named after their zones: a1 is in zone a.
func (c *cluster) startZones(replicas int, names ...string) {
	c.t.Helper()
	for _, name := range names {
		c.start(name, in(name[:1]), func(cfg *Config) { cfg.Replicas = replicas })
	}
	c.joinFirst(names)
	c.awaitVoters(names)
	c.awaitOneMap(names)
}

// withRole returns a node that leads Raft, or one that does not.
func (c *cluster) withRole(leads bool, names []string) (name string, others []string) {
	i := slices.IndexFunc(names, func(name string) bool { return c.leads(name) == leads })
	return names[i], slices.Delete(slices.Clone(names), i, i+1)
}

// untilAlone waits until the other node's map has the victim alone in sync, which is the worst moment for its
// death, or for half a second.
func (c *cluster) untilAlone(victim, other string) {
	ctx, cancel := timeout(500 * time.Millisecond)
	defer cancel()
	id := c.node(victim).membership().Record.Node
	_, _ = c.node(other).membership().Raft.WaitFor(ctx, func(m *partition.Map) bool { return len(m.OnlyCopyOn(id)) > 0 })
}

// A zone that is cut off for a moment finds the others silent. What it proposes meanwhile reaches Raft when the
// line is back, just before the zone dies.
func TestAZoneThatFlapsAndDiesTakesNoKeyWithIt(t *testing.T) {
	t.Parallel()
	for _, replicas := range []int{3, 2} {
		for _, held := range []time.Duration{1250 * time.Millisecond, 1900 * time.Millisecond} {
			for _, leads := range []bool{false, true} {
				t.Run(fmt.Sprintf("%d replicas, held for %v, leader %v", replicas, held, leads), func(t *testing.T) {
					inBubble(t, func(c *cluster) {
						names, keys := []string{"a1", "b1", "c1"}, numbered("k", 60)
						c.startZones(replicas, names...)
						c.putAll("a1", keys, "v")
						victim, others := c.withRole(leads, names)
						c.net.slow(2 * time.Millisecond)
						heal := c.net.stall(victim+":1", "")
						time.Sleep(held)
						heal()
						c.untilAlone(victim, others[0])
						c.net.stall(victim+":1", "")
						died := time.Now()
						c.crash(victim)

						c.expectAll(keys, "v", others...)
						c.putAll(others[0], keys, "w")
						if took := time.Since(died); took > 6*time.Second {
							c.t.Errorf("all keys were served after %v of simulated time", took)
						}
					})
				})
			}
		}
	}
}

// With two replicas each failover waits for the word of Raft's leader, which may have to be elected first.
func TestTheLastFollowerTakesOverAsFastAsAnyOther(t *testing.T) {
	t.Parallel()
	for leads, limit := range map[bool]time.Duration{false: 2 * time.Second, true: 4 * time.Second} {
		inBubble(t, func(c *cluster) {
			names, keys := []string{"a1", "b1", "c1"}, numbered("k", 60)
			c.startZones(2, names...)
			victim, others := c.withRole(leads, names)
			died := time.Now()
			c.crash(victim)
			c.putAll(others[0], keys, "v")
			if took := time.Since(died); took > limit {
				c.t.Errorf("Raft's leader died: %v; all keys were written after %v of simulated time, want %v", leads, took, limit)
			}
		})
	}
}

func TestTheStatusSaysWhenWritesAreInOneZone(t *testing.T) {
	t.Parallel()
	inBubble(t, func(c *cluster) {
		c.startZones(3, "a1", "a2", "b1")
		c.crash("b1")
		c.putAll("a1", numbered("k", 60), "v")
		c.eventually(time.Minute, "told", func() error {
			const want = "partitions acknowledge writes in one zone alone"
			if s := c.status("a1"); !strings.Contains(strings.Join(s.Reasons, "\n"), want) {
				return fmt.Errorf("the reasons are %q, want %q", s.Reasons, want)
			}
			return nil
		})
	})
}

// startOutOfSync starts five nodes with two replicas. It returns two that share keys, and these keys. Both
// nodes are cut off: first older, while the keys were "old", then newer, which alone has them as "new".
func (c *cluster) startOutOfSync() (older, newer string, rest, keys []string, heal func(name string)) {
	c.t.Helper()
	names := []string{"a", "b", "c", "d", "e"}
	for _, name := range names {
		c.start(name, func(cfg *Config) { cfg.Replicas, cfg.ReplaceAfter = 2, time.Hour })
	}
	c.joinFirst(names)
	c.awaitOneMap(names)
	c.eventually(time.Minute, "five voters", func() error {
		if voters := c.node("a").membership().Raft.Status().Voters; len(voters) < len(names) {
			return fmt.Errorf("the voters are %v", voters)
		}
		return nil
	})
	m := c.node("a").Ring()
	pair := m.Table[0].InSync
	for _, key := range numbered("k", 200) {
		if slices.Equal(m.Table[partition.Of([]byte(key), len(m.Table))].InSync, pair) {
			keys = append(keys, key)
		}
	}
	first, _ := m.Peer(pair[0])
	second, _ := m.Peer(pair[1])
	older, newer = first.Name, second.Name
	rest = slices.DeleteFunc(names, func(name string) bool { return name == older || name == newer })
	c.putAll(rest[0], keys, "old")
	heals := map[string]func(){older: c.net.part(older+":1", "")}
	c.putAll(rest[0], keys, "new")
	time.Sleep(5 * time.Second) // also partitions without a write drop the older one
	heals[newer] = c.net.part(newer+":1", "")
	return older, newer, rest, keys, func(name string) { heals[name]() }
}

func TestForgetContinuesFromAnOlderReplica(t *testing.T) {
	t.Parallel()
	for _, isBack := range []bool{true, false} {
		inBubble(t, func(c *cluster) {
			older, newer, rest, keys, heal := c.startOutOfSync()
			if isBack {
				heal(older)
			}
			_, err := c.forget(rest[0], newer, false)
			errIs(t, err, admin.ErrConflict)
			if report, err := c.forget(rest[0], newer, true); err != nil || report.Lost > 0 || report.RolledBack == 0 {
				t.Fatalf("the older node is back: %v; forget: %+v, %v, want nothing lost and something rolled back", isBack, report, err)
			}
			if !isBack {
				if s := c.status(rest[0]); !strings.Contains(strings.Join(s.Reasons, "\n"), "only "+older) {
					t.Errorf("the reasons are %q, want them to name %s", s.Reasons, older)
				}
				heal(older)
			}
			c.awaitOneMap(append(rest, older))
			c.expectAll(keys, "old", rest...)
			c.putAll(rest[1], keys, "later")
			c.expectAll(keys, "later", older)
		})
	}
}

func TestAPartitionBeginsEmptyOnlyWhenItsOlderReplicasAreForgottenToo(t *testing.T) {
	t.Parallel()
	inBubble(t, func(c *cluster) {
		older, newer, rest, keys, _ := c.startOutOfSync()
		if _, err := c.forget(rest[0], newer, true); err != nil {
			t.Fatal(err)
		}
		_, err := c.forget(rest[0], older, false)
		errIs(t, err, admin.ErrConflict)
		if report, err := c.forget(rest[0], older, true); err != nil || report.Lost == 0 || report.RolledBack > 0 {
			t.Fatalf("forget the last one: %+v, %v, want partitions lost and none rolled back", report, err)
		}
		c.expectAll(keys, "-", rest...)
	})
}

// The node turns up after all. Whether it still hears of its removal from Raft depends on the moment.
func TestAForgottenNodeThatJoinsAgainBringsTheWritesThatWereGivenUp(t *testing.T) {
	t.Parallel()
	for _, hearsOfIt := range []bool{false, true} {
		inBubble(t, func(c *cluster) {
			older, newer, rest, keys, heal := c.startOutOfSync()
			heal(older)
			if _, err := c.forget(rest[0], newer, true); err != nil {
				t.Fatal(err)
			}
			c.expectAll(keys, "old", rest[0])
			c.put(rest[0], keys[0], "later")
			forgotten := c.node(rest[0]).Ring().Version
			heal(newer)
			c.awaitTold(newer, "removed")
			c.leave(newer)
			if hearsOfIt {
				c.node(newer).membership().Record.Bootstrap.Version = forgotten
			}
			c.join(newer, rest[0])
			c.expect(keys[0], "later", rest...)
			c.expectAll(keys[1:], "new", rest...)
		})
	}
}
