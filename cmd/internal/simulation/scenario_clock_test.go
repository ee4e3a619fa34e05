package simulation

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/partition"
	"pipelinedht/tests/soak"
)

const year = 365 * 24 * time.Hour

func (c *cluster) putWithTTL(name, key string, ttl time.Duration) {
	c.t.Helper()
	op := partition.Op{Kind: partition.OpPut, Key: []byte(key), Value: []byte("v"), TTL: ttl}
	if _, _, err := c.node(name).Table().Write(c.t.Context(), op); err != nil {
		c.t.Fatalf("put %s through %s: %v", key, name, err)
	}
}

// All nodes lose power for two hours, and boot with a wrong clock that NTP later corrects. Exactly the keys that
// expired during the outage must be gone, also after another restart. If the nodes already serve at the correction, the outage
// does not count, so keys expire that much later.
func TestClockWrongAtBootIsNotTrusted(t *testing.T) {
	for i, w := range []struct {
		name       string
		wrong, set time.Duration
		isLate     bool
	}{
		{"behind by years, for seconds", -27*year + 5*time.Second, 2 * time.Second, false},
		{"behind by years, for minutes", -9 * year, 5 * time.Minute, true},
		{"ahead by years, for seconds", 20 * year, 40 * time.Second, false},
		{"where it stopped, for seconds", -2 * time.Hour, 15 * time.Second, true},
		{"right", 0, time.Second, false},
	} {
		for _, nodes := range []int{1, 3} {
			if !soak.Enabled && nodes > 1 && i > 0 {
				continue
			}
			t.Run(fmt.Sprintf("%s, %d nodes", w.name, nodes), func(t *testing.T) {
				t.Parallel()
				dir := memoryDir(t)
				runSim(t, func(c *cluster) { c.bootWith(dir, numbered("n", nodes), w.wrong, w.set, w.isLate) })
			})
		}
	}
}

// powerCycle powers the nodes off for the given time, and waits until they are ready again.
func (m *machines) powerCycle(names []string, stop time.Duration) {
	start := m.powerOff(names)
	time.Sleep(stop)
	for _, name := range names {
		start(name)
	}
	for _, name := range names {
		m.c.awaitReady(m.c.node(name))
	}
}

// bootWith powers all machines off for two hours. They boot with a clock that is off by wrong, until set has passed.
func (c *cluster) bootWith(dir string, names []string, wrong, set time.Duration, isLate bool) {
	c.t.Helper()
	const stop = 2 * time.Hour
	m := startMachines(c, dir, names...)
	c.joinFirst(names)
	c.justBooted = true

	locks := numbered("lock", 8)
	for _, key := range locks {
		c.putWithTTL("n1", key, 10*time.Second)
	}
	c.putWithTTL("n1", "an hour", time.Hour)
	c.putWithTTL("n1", "until after it", stop+set+time.Minute)
	c.putWithTTL("n1", "a day", 24*time.Hour)
	expiry := time.Now().Add(stop + set + time.Minute)

	start := m.powerOff(names)
	time.Sleep(stop)
	for _, name := range names {
		c.setClock(name, wrong)
		start(name)
	}

	time.Sleep(set)
	for _, name := range names {
		c.setClock(name, 0)
	}
	time.Sleep(5 * time.Second)
	for _, name := range names {
		c.awaitReady(c.node(name))
	}

	if isLate {
		c.expectAll(locks, "-", names...)
		c.expect("an hour", "v", names...)
		m.powerCycle(names, stop-10*time.Second)
		expiry = expiry.Add(stop)
	}

	c.expectAll(append(locks, "an hour"), "-", names...)
	c.expectAll([]string{"until after it", "a day"}, "v", names...)
	time.Sleep(time.Until(expiry.Add(10 * time.Second)))
	c.expect("until after it", "-", names...)

	m.powerCycle(names, stop) // the wrong time was not saved
	c.expect("a day", "v", names...)
	m.powerCycle(names, 24*time.Hour-2*stop)
	c.expect("a day", "-", names...)
}

// All nodes lose power for ten minutes, and one boots with a wrong clock. With short logs, the node has a map from its own
// Raft snapshot before any peer has started.
func TestOneWrongClockIsOutvotedAfterFullOutage(t *testing.T) {
	t.Parallel()
	const outage = 10 * time.Minute
	for name, test := range map[string]struct {
		wrong   time.Duration // a's clock
		starts  []string
		between time.Duration
	}{
		"ahead":                         {2 * time.Hour, []string{"a", "b", "c"}, 0},
		"ahead, and starts long before": {2 * time.Hour, []string{"a", "b", "c"}, 20 * time.Second},
		"ahead, and one node is dead":   {2 * time.Hour, []string{"b", "a"}, 0},
		"behind":                        {-outage + time.Second, []string{"a", "b", "c"}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				c.shortLogs = true
				m := startMachines(c, dir, "a", "b", "c")
				m.formCluster(m.names...)
				c.putWithTTL("a", "lock", outage/2)
				c.putWithTTL("a", "session", time.Hour)
				time.Sleep(5 * time.Second) // until Raft has taken its snapshots

				start := m.powerOff(m.names)
				time.Sleep(outage)
				c.setClock("a", test.wrong)
				for _, name := range test.starts {
					start(name)
					time.Sleep(test.between)
				}
				for _, name := range test.starts {
					c.awaitReady(c.node(name))
				}
				c.expect("lock", "-", test.starts...)
				c.expect("session", "v", test.starts...)

				m.powerCycle(test.starts, outage) // the clock is still wrong
				c.expect("session", "v", test.starts...)
				m.powerCycle(test.starts, time.Hour-2*outage)
				c.expect("session", "-", test.starts...)
			})
		})
	}
}

// All nodes lose power for ten minutes, and boot with the same error of their clocks. Then one clock steps far ahead, and later
// the others are corrected. No step may expire keys.
func TestWallClockStepsAfterFullOutageExpireNoKey(t *testing.T) {
	t.Parallel()
	const outage = 10 * time.Minute
	for name, test := range map[string]struct {
		wrong string        // any node may be the one that resumes the TTL clock
		after time.Duration // 0: the node has compared its clock, but not yet resumed the TTL clock
	}{
		"a at once": {"a", 0},
		"a later":   {"a", 10 * time.Second},
		"b later":   {"b", 10 * time.Second},
		"c later":   {"c", 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, "a", "b", "c")
				m.formCluster(m.names...)
				c.putWithTTL("a", "lock", outage/2)
				c.putWithTTL("a", "session", time.Hour)

				start := m.powerOff(m.names)
				time.Sleep(outage)
				for _, name := range m.names {
					c.setClock(name, -outage+time.Second)
					start(name)
				}
				for _, name := range m.names {
					c.awaitReady(c.node(name))
				}

				time.Sleep(test.after)
				c.setClock(test.wrong, 2*time.Hour)
				time.Sleep(10 * time.Second)
				c.expectAll([]string{"lock", "session"}, "v", m.names...)

				for _, name := range m.names {
					if name != test.wrong {
						c.setClock(name, 0)
					}
				}
				time.Sleep(10 * time.Second)
				c.expectAll([]string{"lock", "session"}, "v", m.names...)

				m.powerCycle(m.names, outage) // the one clock is still wrong
				c.expect("lock", "-", m.names...)
				c.expect("session", "v", m.names...)
			})
		})
	}
}

// After a full outage, a node compares its clock with its peers', and then waits for Raft's election. Its clock steps meanwhile.
func TestWallClockStepDuringElectionAfterFullOutageExpiresNoKey(t *testing.T) {
	t.Parallel()
	for _, wrong := range []string{"a", "b", "c"} {
		t.Run(wrong, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, "a", "b", "c")
				m.formCluster(m.names...)
				c.putWithTTL("a", "session", time.Hour)

				start := m.powerOff(m.names)
				time.Sleep(time.Minute)
				for _, name := range m.names {
					start(name)
				}
				time.Sleep(300 * time.Millisecond)
				c.setClock(wrong, 2*time.Hour)

				time.Sleep(20 * time.Second)
				c.expect("session", "v", m.names...)
			})
		})
	}
}

// After a full outage, one clock steps ahead, and is outvoted. Then the other nodes go down, and return without a usable clock.
func TestOutvotedWallClockStepExpiresNoKeyWhilePeersHaveNoEstimate(t *testing.T) {
	t.Parallel()
	for _, names := range [][]string{{"a", "b"}, {"a", "b", "c"}} {
		for i, wrong := range names {
			t.Run(fmt.Sprintf("%s of %d", wrong, len(names)), func(t *testing.T) {
				dir := memoryDir(t)
				runSim(t, func(c *cluster) {
					m := startMachines(c, dir, names...)
					c.joinFirst(names)
					c.putWithTTL("a", "session", time.Hour)
					m.powerCycle(names, time.Minute)
					c.expect("session", "v", names...)
					c.setClock(wrong, 2*time.Hour)

					others := slices.Delete(slices.Clone(names), i, i+1)
					start := m.powerOff(others)
					time.Sleep(5 * time.Second)
					c.justBooted = true
					for _, name := range others {
						c.setClock(name, -8*year)
						start(name)
					}
					time.Sleep(5 * time.Second)
					for _, name := range others {
						c.setClock(name, 0)
					}

					time.Sleep(20 * time.Second)
					c.expect("session", "v", names...)
				})
			})
		}
	}
}

// All machines boot with clocks that continue where they stopped, and NTP corrects them while the nodes serve. New keys must
// live for their TTL. Older keys expire late, by the length of the outage.
func TestClockCorrectionAfterFullOutageExpiresNoKeyEarly(t *testing.T) {
	t.Parallel()
	const outage = 2 * time.Hour
	for _, names := range [][]string{{"a"}, abc} {
		t.Run(fmt.Sprint(len(names), " nodes"), func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				m := startMachines(c, dir, names...)
				c.joinFirst(names)
				c.putWithTTL("a", "old", 70*time.Second)

				start := m.powerOff(names)
				time.Sleep(outage)
				for _, name := range names {
					c.setClock(name, -outage+time.Second)
					start(name)
				}
				time.Sleep(35 * time.Second)
				c.putWithTTL("a", "lock", time.Minute)
				c.putWithTTL("a", "session", time.Hour)

				for _, name := range names {
					c.setClock(name, 0)
				}
				time.Sleep(50 * time.Second)
				c.expectAll([]string{"lock", "session"}, "v", names...)
				c.expect("old", "-", names...)

				m.powerCycle(names, time.Minute) // the step does not count as downtime
				c.expect("lock", "-", names...)
				c.expect("session", "v", names...)
			})
		})
	}
}

func TestClockThatFallsBehindAndReturnsAfterFullOutageExpiresNoKey(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a")
		c.putWithTTL("a", "session", 4*time.Minute)
		m.powerCycle(m.names, time.Second)

		c.stopWallClock("a", 3*time.Minute)
		time.Sleep(5 * time.Second)
		c.expect("session", "v", "a")

		time.Sleep(time.Minute)
		c.expect("session", "-", "a")
	})
}

// After a full outage, a node with a fast clock joins while the members are still waiting for the last member's time.
// The joiner is cut off when that wait times out.
func TestJoinJustAfterFullOutageExpiresNoKey(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c")
		m.formCluster(m.names...)
		c.putWithTTL("a", "lock", 5*time.Minute)
		c.setClock("ahead", 10*time.Minute)
		joiner := c.start("ahead", inMemoryByChoice)

		start := m.powerOff(m.names)
		start("a")
		start("b")
		c.eventually(time.Minute, "serving", c.node("a").Serving)
		c.tasks.Go(func() {
			if _, err := c.tryJoinOf(joiner, "a"); err != nil && !errors.Is(err, partition.ErrUnknown) { // then it goes on
				c.t.Error(err)
			}
		})
		time.Sleep(3 * time.Second)

		heal := c.net.partition("ahead:1", "")
		time.Sleep(5 * time.Second)
		heal()
		start("c")
		time.Sleep(10 * time.Second)

		m.expectCluster(map[string]string{"lock": "v"}, "a", "ahead", "b", "c")
	})
}

// Timestamps order writes, and never go back. A machine with a wrong clock must neither assign low ones nor push them
// years ahead.
func TestTimestampsStayCloseToRealTimeWithWrongClock(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		expectAccurate := func(what string, keys []string, names ...string) {
			t.Helper()
			c.putAll(names[0], keys, "v")
			for _, key := range keys {
				if wrong := time.Until(time.UnixMicro(int64(c.stamp(names[0], key)))); wrong.Abs() > 5*time.Minute {
					c.t.Fatalf("%s: the version of %s is off by %v", what, key, wrong)
				}
			}
		}
		m := startMachines(c, dir, "a")
		time.Sleep(time.Second) // until the node has stored what time it is
		c.justBooted = true
		start := m.powerOff(m.names)
		c.setClock("a", -8*year)
		start("a")
		time.Sleep(bootingTime)
		c.awaitReady(c.node("a"))
		expectAccurate("behind at boot", numbered("behind", 32), "a")
		c.setClock("a", 0)

		c.justBooted = false
		c.setClock("b", 12*year)
		c.start("b", inMemoryByChoice)
		c.join("b", "a")
		time.Sleep(time.Second)
		expectAccurate("a node that joins is ahead", numbered("ahead", 64), "b", "a")
		c.setClock("b", 0)
		expectAccurate("and is set right", numbered("right", 64), "b", "a")
	})
}

// The nodes restart after a long outage, and one node's clock is far behind. The others must not adopt its time.
func TestNodesKeepCorrectTimeWhenOnePeerClockIsFarBehind(t *testing.T) {
	const day = 24 * time.Hour
	for _, booted := range []string{"", "a", "b", "c"} { // the machine that has just booted
		t.Run("booted="+booted, func(t *testing.T) {
			dir := memoryDir(t)
			runSim(t, func(c *cluster) {
				c.setClock("c", -50*day)
				m := startMachines(c, dir, "a", "b", "c")
				c.joinFirst(m.names)
				start := m.powerOff(m.names)
				time.Sleep(40 * day)
				for _, name := range m.names {
					c.justBooted = name == booted
					start(name)
				}
				time.Sleep(bootingTime) // after such a stop they wait for their clocks
				for _, name := range []string{"a", "b"} {
					c.awaitReady(c.node(name))
					if wrong := time.Since(c.node(name).Clock().Now()); wrong.Abs() > time.Minute {
						t.Errorf("%s does not believe its clock, which is right, and takes it to be %v ago", name, wrong)
					}
				}
			})
		})
	}
}

// A node waits first for its clock, and then for its cluster. During the second wait, it must no longer report the
// clock as the reason.
func TestClockIsNotReportedAsWrongOnceCorrected(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a", "b", "c")
		c.joinFirst(m.names)
		c.justBooted = true
		start := m.powerOff(m.names)
		c.setClock("a", -8*year)
		start("a")
		time.Sleep(time.Second)
		if err := c.node("a").Ready(); err == nil || !strings.Contains(err.Error(), "clock says") {
			t.Errorf("with a wrong clock: got %v, want an error that names it", err)
		}
		c.setClock("a", 0)
		time.Sleep(30 * time.Second)
		if err := c.node("a").Ready(); err == nil || strings.Contains(err.Error(), "clock says") {
			t.Errorf("with a clock that was set, alone: got %v, want what the node waits for", err)
		}
	})
}

// Older releases did not store when the node last ran, so the node infers that from its records' timestamps.
func TestClockBehindStoredTimestampsIsNotTrusted(t *testing.T) {
	dir := memoryDir(t)
	runSim(t, func(c *cluster) {
		m := startMachines(c, dir, "a")
		c.putWithTTL("a", "lock", 10*time.Second)
		if err := c.node("a").Store().SetMeta(map[string][]byte{"clock": nil}); err != nil {
			t.Fatal(err)
		}
		start := m.powerOff(m.names)
		c.setClock("a", -8*year)
		start("a")
		c.awaitReady(c.node("a"))
		time.Sleep(15 * time.Second)
		c.expect("lock", "-", "a")
	})
}
