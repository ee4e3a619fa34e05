package node

import (
	"cmp"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"pipelinedht/fsm"
	"pipelinedht/partition"
	"pipelinedht/partition/admin"
	"pipelinedht/tests/harness"
)

var everyStepFlag = flag.Bool("every-step", false, "crash at every step of joins, leaves and take-overs, not only at some")

// someSteps is at how many steps of each role a scenario has a crash, without -every-step.
const someSteps = 2

// scenario is a change of a cluster of nodes with disks, each called by one letter. It is carried out again
// and again, and each time some nodes crash at another step. A step is anything that a node stores or sends.
type scenario struct {
	nodes string
	actor string        // the node that carries out change
	down  time.Duration // how long dead nodes stay away while the others go on; downTime
	// replaceAfter is Config.ReplaceAfter of all nodes. A join is given up after this time.
	replaceAfter time.Duration
	before       func(*machines)
	change       func(*machines)
	// after checks the result, when the dead nodes have started again and have nothing left to do.
	after func(*machines)
}

// downTime is the default of scenario.down.
const downTime = 3 * time.Second

// role says which nodes crash, by the state of the cluster before the change.
type role struct {
	name  string
	nodes func(*cluster) []string
}

// is is the role of certain nodes.
func is(name string, nodes ...string) role {
	return role{name, func(*cluster) []string { return nodes }}
}

// theLeader is the role of Raft's leader.
func theLeader(members ...string) role {
	return role{"the leader", func(c *cluster) []string {
		for _, name := range members {
			if c.leads(name) {
				return []string{name}
			}
		}
		return members[:1]
	}}
}

// run makes each role crash at some steps, or at every step. In the short form one role crashes, once. The
// seed decides which one, so all of them have their turn.
func (s scenario) run(t *testing.T, roles ...role) {
	t.Parallel()
	random := rand.New(rand.NewPCG(harness.Seed(t), 500))
	steps := s.once(t, 0, roles...)
	if testing.Short() {
		i := random.IntN(len(roles))
		at := 1 + random.IntN(steps[i])
		t.Logf("%s at step %d of %d", roles[i].name, at, steps[i])
		s.once(t, at, roles[i])
		return
	}
	for i, r := range roles {
		t.Run(r.name, func(t *testing.T) {
			count := min(steps[i], someSteps)
			if *everyStepFlag {
				count = steps[i]
			}
			t.Logf("%d of %d steps", count, steps[i])
			for k := range count {
				at := 1 + (k*steps[i]+random.IntN(steps[i]))/count
				t.Run(fmt.Sprintf("step %d", at), func(t *testing.T) { s.once(t, at, r) })
			}
		})
	}
}

// once carries the scenario out, with a crash of the first role at that step, if the change gets there; 0:
// none. It returns how many steps each role has taken during the change.
func (s scenario) once(t *testing.T, at int, roles ...role) (steps []int) {
	dir := memoryDir(t)
	inBubble(t, func(c *cluster) {
		c.partitions = 4
		names := strings.Split(s.nodes, "")
		m := newMachines(c, dir, names...)
		m.replaceAfter = s.replaceAfter
		crash := newCrashPoint(m)
		for _, name := range names {
			m.open(name)
			c.awaitReady(c.node(name))
		}
		s.before(m)
		var members [][]string
		for _, r := range roles {
			members = append(members, r.nodes(c))
		}
		dead := members[0]
		crash.watch(dead, at)
		done := make(chan struct{})
		go func() {
			defer close(done)
			s.change(m)
		}()
		select {
		case <-done:
		case <-crash.crashed:
			if !slices.Contains(dead, s.actor) {
				time.Sleep(cmp.Or(s.down, downTime))
			}
		}
		for _, nodes := range members {
			steps = append(steps, crash.stepsOf(nodes))
		}
		if crash.disarm() {
			m.StartAgain(dead, s.actor, done)
		}
		<-done
		for _, name := range names {
			if c.node(name) == nil {
				m.open(name)
			}
		}
		c.awaitDone(names)
		for _, name := range names {
			c.eventually(time.Minute, "ready, or alone after a leave", func() error {
				if err := c.node(name).Ready(); err != ErrLeft {
					return err
				}
				return nil
			})
		}
		s.after(m)
	})
	return steps
}

// startAgain starts nodes again that have crashed. The change of a dead actor ends first.
func (m *machines) StartAgain(dead []string, actor string, done <-chan struct{}) {
	for _, name := range dead {
		if m.c.node(name) != nil { // else the change closes it
			m.c.crash(name)
		}
	}
	if slices.Contains(dead, actor) {
		<-done
	}
	for _, name := range dead {
		m.open(name)
	}
}

// whole checks that the nodes are one cluster that has all of the data.
func (m *machines) whole(data map[string]string, names ...string) {
	m.c.t.Helper()
	m.c.awaitOneMap(names)
	m.c.peers(names...)
	for key, value := range data {
		m.c.expect(key, value, names...)
	}
}

// fill writes keys through a node, and adds them to data.
func (m *machines) fill(name string, data map[string]string, keys ...string) {
	m.c.t.Helper()
	for _, key := range keys {
		data[key] = "of " + name
		m.c.put(name, key, data[key])
	}
}

// gather has all nodes join the first.
func (m *machines) gather(names ...string) {
	m.c.t.Helper()
	for _, name := range names[1:] {
		m.c.join(name, names[0])
	}
	m.c.awaitVoters(names)
}

func TestAJoinSurvivesCrashesAtAnyStep(t *testing.T) {
	members, all := []string{"a", "b", "c"}, []string{"a", "b", "c", "d"}
	own, theirs := make(map[string]string), make(map[string]string)
	var joined error
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.gather(members...)
			m.fill("d", own, "both")
			time.Sleep(time.Second)
			m.fill("a", theirs, append(numbered("a", 8), "both")...)
			m.fill("d", own, numbered("d", 4)...)
		},
		change: func(m *machines) { _, joined = m.c.tryJoinOf(m.c.node("d"), "b") },
		after: func(m *machines) {
			c := m.c
			switch alone := len(c.node("d").Peers()) == 1; {
			case alone && joined == nil:
				c.t.Errorf("d has joined, it says, and stands alone")
			case alone:
				for key, value := range own {
					c.expect(key, value, "d")
				}
				for key, value := range theirs {
					c.expect(key, value, members...)
				}
				c.join("d", "a")
			}
			m.whole(theirs, all...)
			for _, key := range numbered("d", 4) {
				c.expect(key, own[key], all...)
			}
		},
	}.run(t, is("the joiner", "d"), is("its contact", "b"), theLeader(members...), is("a majority", "b", "c"),
		is("all members", members...), is("everybody", all...))
}

func TestTheFirstJoinSurvivesCrashesAtAnyStep(t *testing.T) {
	own, theirs := make(map[string]string), make(map[string]string)
	scenario{
		nodes: "ab",
		actor: "a",
		before: func(m *machines) {
			m.fill("a", own, numbered("a", 4)...)
			m.fill("b", theirs, numbered("b", 4)...)
		},
		change: func(m *machines) { m.c.tryJoinOf(m.c.node("a"), "b") },
		after: func(m *machines) {
			if len(m.c.node("a").Peers()) == 1 {
				for key, value := range own {
					m.c.expect(key, value, "a")
				}
				m.c.join("a", "b")
			}
			m.whole(own, "a", "b")
			m.whole(theirs, "a", "b")
		},
	}.run(t, is("the joiner", "a"), is("the other", "b"), is("both", "a", "b"))
}

func TestALeaveSurvivesCrashesAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.gather(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) { m.leave("d") },
		after:  func(m *machines) { m.leftOrNot("d", data, all...) },
	}.run(t, is("the leaver", "d"), theLeader(all[:3]...), is("another", "b"), is("a majority", "b", "c", "d"), is("everybody", all...))
}

func TestALeaveOfTwoSurvivesCrashesAtAnyStep(t *testing.T) {
	data := make(map[string]string)
	scenario{
		nodes: "ab",
		actor: "a",
		before: func(m *machines) {
			m.c.join("a", "b")
			m.fill("b", data, numbered("k", 12)...)
		},
		change: func(m *machines) { m.leave("a") },
		after:  func(m *machines) { m.leftOrNot("a", data, "a", "b") },
	}.run(t, is("the leaver", "a"), is("the other", "b"), is("both", "a", "b"))
}

// leave has a node leave, or try to.
func (m *machines) leave(name string) {
	ctx, cancel := timeout(5 * time.Minute)
	defer cancel()
	m.c.node(name).Leave(ctx, false)
}

// leftOrNot checks that a node has left its cluster whole, or is a peer still; and that what it has kept does
// not come back with it.
func (m *machines) leftOrNot(leaver string, data map[string]string, all ...string) {
	c := m.c
	c.t.Helper()
	stay := slices.DeleteFunc(slices.Clone(all), func(name string) bool { return name == leaver })
	if len(c.node(leaver).Peers()) > 1 {
		m.whole(data, all...)
		return
	}
	m.whole(data, stay...)
	kept := c.keys(leaver)
	for _, key := range kept {
		c.expect(key, data[key], leaver)
	}
	if len(kept) > 0 {
		c.del(stay[0], kept[0])
	}
	c.join(leaver, stay...)
	if len(kept) > 0 {
		c.expect(kept[0], "-", all...)
		c.put(leaver, kept[0], data[kept[0]])
	}
	m.whole(data, all...)
}

func TestATakeOverSurvivesCrashesAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d", "e"}
	data := make(map[string]string)
	scenario{
		nodes: "abcde",
		before: func(m *machines) {
			m.gather(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) {
			start := m.kill([]string{"e"})
			m.serveAll("c", data)
			start("e")
		},
		after: func(m *machines) { m.whole(data, all...) },
	}.run(t, is("a backup", "a"), is("another backup", "b"), theLeader(all[:4]...), is("two", "a", "b"))
}

// serveAll waits until every key can be written through a node that runs.
func (m *machines) serveAll(name string, data map[string]string) {
	for key, value := range data {
		m.c.eventually(time.Minute, "served", func() error {
			n := m.c.node(name)
			if n == nil {
				return errors.New("the node is away")
			}
			return carryOut(n, request{kind: put, key: key, value: value}).err
		})
	}
}

func TestAStopSurvivesCrashesAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	scenario{
		nodes: "abcd",
		actor: "d",
		before: func(m *machines) {
			m.gather(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) {
			ctx, cancel := timeout(stopTimeout)
			defer cancel()
			m.c.take("d").Close(ctx) // what a dead one says is of no matter
		},
		after: func(m *machines) { m.whole(data, all...) },
	}.run(t, is("the node", "d"), theLeader(all[:3]...), is("a backup", "a"), is("everybody", all...))
}

func TestNodesJoinAndLeaveWhileAnotherIsDead(t *testing.T) {
	inBubble(t, func(c *cluster) {
		names := numbered("n", 6)
		c.startAll(names...)
		for _, name := range names[1:5] {
			c.join(name, "n1")
		}
		data := numbered("k", 40)
		for _, k := range data {
			c.put("n1", k, k)
		}
		c.put("n6", "of n6", "n6")
		c.awaitVoters(names[:5])
		c.net.kill("n5:1")
		c.crash("n5")
		c.join("n6", "n5", "n2")
		c.leave("n1")
		for _, name := range []string{"n2", "n3", "n4", "n6"} {
			for _, k := range data {
				c.expect(k, k, name)
			}
			c.expect("of n6", "n6", name)
			if got := len(c.node(name).Peers()); got != 5 {
				t.Errorf("peers of %s: got %v, want the dead one and four more", name, c.node(name).Peers())
			}
		}
		c.peers("n1")
	})
}

func TestALeaveThatTheOthersCannotTakeIsRefused(t *testing.T) {
	inBubble(t, func(c *cluster) {
		names := []string{"a", "b", "c"}
		c.startAll(names...)
		c.join("b", "a")
		c.join("c", "a")
		c.awaitVoters(names)
		for _, k := range numbered("k", 20) {
			c.put("a", k, k)
		}
		c.net.kill("b:1")
		c.crash("b")
		c.eventually(time.Minute, "aware of the death", func() error {
			if p, _ := c.node("a").Ring().PeerNamed("b"); p.State == partition.Active {
				return errors.New("b is active")
			}
			return nil
		})
		c.leave("c")
		before := c.node("a").Ring()
		err := c.node("a").Leave(c.t.Context(), false)
		errIs(t, err, admin.ErrConflict)
		errIs(t, err, fsm.ErrLastPeer)
		if after := c.node("a").Ring(); after.Version != before.Version {
			t.Errorf("ring version: went from %d to %d", before.Version, after.Version)
		}
		for _, k := range numbered("k", 20) {
			c.expect(k, k, "a")
		}
		c.start("d")
		c.join("d", "a")
		c.leave("a")
		for _, k := range numbered("k", 20) {
			c.expect(k, k, "d")
		}
	})
}

// Most of a cluster goes away while a node joins it, until the node gives the join up.
func TestAJoinEndsWellWhenItsTargetFallsSilentAtAnyStep(t *testing.T) {
	members, all := []string{"a", "b", "c"}, []string{"a", "b", "c", "d"}
	own, theirs := make(map[string]string), make(map[string]string)
	var joined error
	scenario{
		nodes:        "abcd",
		actor:        "d",
		down:         time.Minute,
		replaceAfter: 30 * time.Second,
		before: func(m *machines) {
			m.gather(members...)
			m.fill("a", theirs, numbered("a", 8)...)
			m.fill("d", own, numbered("d", 8)...)
		},
		change: func(m *machines) { _, joined = m.c.tryJoinOf(m.c.node("d"), "b") },
		after: func(m *machines) {
			if len(m.c.node("d").Peers()) == 1 {
				if joined == nil {
					m.c.t.Error("d has joined, it says, and stands alone")
				}
				for key, value := range own {
					m.c.expect(key, value, "d")
				}
				m.c.join("d", "a")
			}
			m.whole(theirs, all...)
			m.whole(own, all...)
		},
	}.run(t, is("a majority", "a", "b"), is("all members", members...))
}

// The others go away while a node leaves, for longer than they are waited for.
func TestALeaveEndsWellWhenTheOthersFallSilentAtAnyStep(t *testing.T) {
	all := []string{"a", "b", "c", "d"}
	data := make(map[string]string)
	scenario{
		nodes: "abcd",
		actor: "d",
		down:  2 * time.Minute,
		before: func(m *machines) {
			m.gather(all...)
			m.fill("b", data, numbered("k", 16)...)
		},
		change: func(m *machines) { m.leave("d") },
		after:  func(m *machines) { m.leftOrNot("d", data, all...) },
	}.run(t, is("two", "b", "c"), is("all others", "a", "b", "c"))
}

// The leaver leads Raft, and the other one is away from before it could.
func TestALeaveOfTwoEndsWellWhenTheOtherFallsSilentAtAnyStep(t *testing.T) {
	data := make(map[string]string)
	scenario{
		nodes: "ab",
		actor: "b",
		down:  2 * time.Minute,
		before: func(m *machines) {
			m.c.join("b", "a")
			m.fill("b", data, numbered("k", 12)...)
			for !m.c.leads("b") {
				start := m.kill([]string{"a"})
				time.Sleep(time.Second)
				start("a")
				m.c.awaitReady(m.c.node("a"))
			}
		},
		change: func(m *machines) { m.leave("b") },
		after:  func(m *machines) { m.leftOrNot("b", data, "a", "b") },
	}.run(t, is("the other", "a"))
}
